"""A deposed client: one JSON request per line on stdin, one reply per line on stdout.

Log to stderr. All operations are listed in harness/docs/client-protocol.md.
"""

import json
import socket
import sys


def perform(address, operation, key, argument):
    """Performs one operation, without retries. Replace this with your store's library.

    Reply "fail" only if the operation certainly had no effect, and "info" if you cannot know.
    """
    try:
        connection = socket.create_connection(address, timeout=1)
    except OSError as error:
        return {"type": "fail", "error": f"connect: {error}"}
    try:
        with connection:
            connection.sendall(json.dumps([operation, key, argument]).encode() + b"\n")
            result = json.loads(connection.makefile().readline())
    except (OSError, ValueError) as error:
        return {"type": "fail" if operation == "read" else "info", "error": f"no reply: {error}"}
    if operation == "read":
        return {"type": "ok", "value": [key, result]}
    if operation == "cas" and not result:
        return {"type": "fail", "error": "precondition"}
    return {"type": "ok"}


def main():
    hello = json.loads(sys.stdin.readline())
    node = hello["node"]
    address = (node.get("client_addr", node["addr"]), int(hello["settings"]["port"]))
    print(json.dumps({"hello": 1, "supports": ["read", "write", "cas"]}), flush=True)
    for line in sys.stdin:
        request = json.loads(line)
        # The argument is null for a read, a number for a write, and [old, new] for a cas.
        key, argument = request["value"]
        reply = perform(address, request["f"], key, argument)
        print(json.dumps({"id": request["id"], **reply}), flush=True)


main()
