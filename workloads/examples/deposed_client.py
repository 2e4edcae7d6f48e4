"""The part of a deposed client that is the same for every store: the protocol, and what errors mean.

The protocol and all operations are described in harness/docs/client-protocol.md.
"""

import functools
import json
import os
import signal
import socket
import sys

# The operations that change nothing, so that any error is a definite failure.
READS = {"read", "read-text", "replica-txn", "watch", "set-read", "counter-read", "bank-read", "stream-read", "ready", "primaries", "warm-up"}


class Fail(Exception):
    """Raise this only if the operation certainly had no effect, and never will."""


class Unknown(Exception):
    """Raise this if the operation may have taken effect, or may still."""


class Ok(dict):
    """Return this to add fields to an `ok` reply, as in `Ok(value=value, node=server, epoch=term)`."""


class _Connection(socket.socket):
    """A connection that remembers whether the store closed it, and how much came since the last request."""

    is_closed, received = False, 0

    def sendall(self, *arguments):
        self.session._connection, self.received = self, 0
        return super().sendall(*arguments)

    def recv(self, *arguments):
        data = super().recv(*arguments)
        self.is_closed, self.received = not data, self.received + len(data)
        return data

    def recv_into(self, *arguments):
        count = super().recv_into(*arguments)
        self.is_closed, self.received = not count, self.received + count
        return count


def _await_hello():
    """Returns the first message. A request to fork is answered here, and this then returns in the child."""
    while "fork" in (message := json.loads(sys.stdin.readline() or sys.exit())):
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        streams = [os.open(path, os.O_WRONLY if number else os.O_RDONLY) for number, path in enumerate(message["fork"])]
        child = os.fork()
        for number, stream in enumerate(streams):
            if not child:
                os.dup2(stream, number)
            os.close(stream)
        if child:
            os.setpgid(child, child)
            print(json.dumps({"pid": child}), flush=True)
        else:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    return message


class Session:
    """The conversation with deposed. Iterating over it yields the requests, each of which needs a reply.

    `host` is the address of this client's node, `nodes` lists all nodes, `process` is the client's
    number, and `settings` holds the strings of `[client] settings`. `patience` is 0, or the seconds
    for which the present request should wait, beyond any usual timeout.

    With `forks`, deposed may start further clients as forks from this point, so that modules are loaded only
    once. The program must not have started a thread or opened a connection by then.
    """

    def __init__(self, supports, forks=False):
        hello = _await_hello()
        self.node, self.nodes, self.settings = hello["node"], hello["nodes"], hello["settings"]
        self.host = self.node.get("client_addr", self.node["addr"])
        self.process = hello.get("process")
        self._has_connected, self._connection, self.patience, self.is_read_back = False, None, 0, False
        # Whatever else the program prints goes to the log, where it cannot be taken for a reply.
        self._replies, sys.stdout = sys.stdout, sys.stderr
        self._send({"hello": 1, "supports": supports, "forks": forks})

    def __iter__(self):
        for line in sys.stdin:
            request = json.loads(line)
            self._has_connected, self._connection, self.patience = False, None, request.get("patience_ms", 0) / 1000
            self.is_read_back = request.get("read_back", False)
            yield request

    def serve(self, perform):
        """Answers every request with `perform(session, operation, value)`, which is `classified`."""
        for request in self:
            self.reply(request, perform(self, request["f"], request.get("value")))

    def reply(self, request, reply):
        """Answers a request with a dictionary that has a `type`, and perhaps a `value` or an `error`."""
        self._send({"id": request["id"], **reply})

    def connect(self, port, timeout, host=None):
        """Returns a TCP connection to the node or to `host`, on which each step may take `timeout` seconds.

        If an operation cannot make its first connection, it has certainly failed. So do not call this
        after the operation has sent something in another way, such as on a connection that you keep.
        """
        is_first, self._has_connected = not self._has_connected, True
        try:
            plain = socket.create_connection((host or self.host, int(port)), max(timeout, self.patience))
        except OSError as error:
            raise (Fail if is_first else Unknown)(f"connect: {error}") from error
        self._connection = _Connection(fileno=plain.detach())
        self._connection.session = self
        self._connection.settimeout(max(timeout, self.patience))
        return self._connection

    def http(self, port, method, path, body=None, *, timeout, headers=None, expect=()):
        """Sends one request on a new connection, without a proxy, a redirection or a retry.

        Returns the status and the bytes of the body, if the status is 2xx or in `expect`. Any other
        leaves the outcome unknown: only your store's manual can say that an error had no effect.
        """
        import http.client  # It is slow to load, and a client starts anew after each `info`.

        connection = http.client.HTTPConnection(self.host, int(port))
        with self.connect(port, timeout) as connection.sock:
            connection.request(method, path, body, headers or {})
            try:
                response = connection.getresponse()
                status, content = response.status, response.read()
            except http.client.HTTPException as error:
                raise Unknown(repr(error)) from error
        if status // 100 != 2 and status not in expect:
            raise Unknown(f"HTTP {status}: {content[:200].decode(errors='replace')}")
        return status, content

    def _was_cut_off(self, error):
        """Returns whether an error in parsing comes from an answer that never came, or only in part."""
        text, connection = getattr(error, "doc", None), self._connection
        if text == "" or connection is None or not connection.is_closed:
            return text == ""
        is_incomplete = text is not None and (error.pos >= len(text) or error.msg.startswith("Unterminated"))
        return connection.received == 0 or is_incomplete

    def _send(self, message):
        print(json.dumps(message), file=self._replies, flush=True)


def classified(perform):
    """Makes `perform(session, operation, value)` return a reply.

    What it returns is the value of an `ok` reply; `None` repeats the request's. `Fail` becomes `fail`.
    `Unknown` and errors of the network become `info`, or `fail` for a read. An answer that cannot be
    parsed becomes `info` and is marked as such, since the store may have returned garbage.
    """

    @functools.wraps(perform)
    def reply(session, operation, value):
        try:
            result = perform(session, operation, value)
        except Fail as error:
            return {"type": "fail", "error": str(error)}
        except (Unknown, OSError, EOFError, ValueError) as error:
            if isinstance(error, ValueError) and not session._was_cut_off(error):
                return {"type": "info", "error": f"unparsed: {error}"}
            return {"type": "fail" if operation in READS else "info", "error": str(error) or repr(error)}
        fields = result if isinstance(result, Ok) else {"value": value if result is None else result}
        return {"type": "ok", "value": value, **fields}

    return reply
