"""A shared volume for an active/passive pair: python3 volume.py PORT on|off

A connection carries one line of JSON, `[operation, resource, id, token]`, and one in reply. `attach` returns a new
token. `fenced-write` and `read` are accepted with any token, or with fencing `on` only with the latest. The data is
`volume.jsonl`, which is also an audit log for `[logs] audit`.
"""

import json
import os
import socketserver
import sys
import threading
import time

port, is_fenced = int(sys.argv[1]), sys.argv[2] == "on"
lock = threading.Lock()


class Journal:
    def __init__(self, path):
        self.file = open(path, "ab+", buffering=0)
        self.file.seek(0)
        text = self.file.read()
        whole = text[: text.rfind(b"\n") + 1]
        self.file.truncate(len(whole))
        self.entries = [json.loads(line) for line in whole.splitlines()]

    def append(self, entry):
        line = json.dumps(entry).encode() + b"\n"
        try:
            if self.file.write(line) < len(line):
                raise OSError("short write")
            os.fsync(self.file.fileno())
        except OSError as error:
            # The entry may or may not be on disk, which only a restart can tell.
            print("cannot write:", error, flush=True)
            os._exit(1)
        self.entries.append(entry)


tokens, writes = Journal("tokens.jsonl"), Journal("volume.jsonl")
os.fsync(os.open(".", os.O_RDONLY))


def execute(operation, resource, id, token):
    if operation == "attach":
        tokens.append(len(tokens.entries) + 1)
        return {"token": len(tokens.entries)}
    accepted = not is_fenced or token == len(tokens.entries)
    if operation == "fenced-write":
        writes.append(dict(resource=resource, id=id, token=token, accepted=accepted, wall_ns=time.time_ns()))
    ids = (w["id"] for w in reversed(writes.entries) if w["accepted"] and w["resource"] == resource)
    return {"accepted": accepted, "last": next(ids, None)}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        try:
            request = json.loads(self.rfile.readline())
            with lock:
                reply = execute(*request)
            self.wfile.write(json.dumps(reply).encode() + b"\n")
        except (OSError, ValueError):
            pass


socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer(("", port), Handler).serve_forever()
