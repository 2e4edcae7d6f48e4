"""Checks which replies the module that `deposed new` writes gives for each outcome of HTTP requests."""

import http.server, io, json, socket, sys, threading

from deposed_client import Session, classified


class Handler(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        if self.path != "/drop":
            self.send_response(int(self.path[1:]))
            self.end_headers()


server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
refusing = socket.socket()
refusing.bind(("127.0.0.1", 0))


@classified
def perform(session, operation, outcomes):
    print("a stray line")
    for outcome in outcomes:
        if outcome == "garbage":
            return json.loads("<html>")
        if outcome in ("silence", "half"):
            with session.connect(server.server_port, timeout=60) as connection:
                connection.shutdown(socket.SHUT_WR)
                line = connection.makefile().readline()
                return int(line) if outcome == "silence" else json.loads('{"value": ' + line)
        port = refusing.getsockname()[1] if outcome == "refuse" else server.server_port
        session.http(port, "PUT", f"/{outcome}", timeout=60, expect=[404])


CASES = [
    ("write", [204], "ok"),
    ("write", ["refuse"], "fail"),
    ("write", [204, "refuse"], "info"),
    ("write", ["drop"], "info"),
    ("write", [503], "info"),
    ("write", [307], "info"),
    ("read", [404], "ok"),
    ("read", [503], "fail"),
    ("read", ["drop"], "fail"),
    ("read", ["silence"], "fail"),
    ("read", ["half"], "fail"),
    ("read", ["garbage"], "info"),
]
hello = {"node": {"addr": "127.0.0.1"}, "nodes": [], "settings": {}}
requests = [{"id": id, "f": f, "value": value} for id, (f, value, _) in enumerate(CASES)]
sys.stdin = io.StringIO("\n".join(map(json.dumps, [hello, *requests])))
sys.stdout = output = io.StringIO()
session = Session(["read", "write"])
for request in session:
    session.reply(request, perform(session, request["f"], request["value"]))
replies = [json.loads(line) for line in output.getvalue().splitlines()[1:]]
assert [reply["type"] for reply in replies] == [expected for *_, expected in CASES], replies
assert replies[-1]["error"].startswith("unparsed: "), replies
