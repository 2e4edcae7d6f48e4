#!/usr/bin/python3
"""journalkv: a key-value store that syncs every write to a journal before it answers.

Usage: journalkv PORT COMPACT_AFTER. A request is the line `[operation, key, argument]`.
"""

import json
import os
import socketserver
import sys
import threading

port, compact_after = map(int, sys.argv[1:])
lock = threading.Lock()
values, appended = {}, 0


def write(path, mode, entries):
    with open(path, mode) as file:
        file.writelines(json.dumps(entry) + "\n" for entry in entries)
        file.flush()
        os.fsync(file.fileno())


def sync_directory():
    directory = os.open(".", os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def compact():
    """Replaces the journal with one that has only the latest value of each key."""
    write("journal.new", "w", values.items())
    os.remove("journal")
    os.rename("journal.new", "journal")
    sync_directory()


def recover():
    if os.path.exists("journal"):
        with open("journal", "r+") as file:
            # A line that was cut short, or has a hole, has not been acknowledged.
            complete = [line for line in file if line.endswith("\n") and "\0" not in line]
            file.truncate(sum(map(len, complete)))
        values.update(map(json.loads, complete))
    write("journal", "a", [])
    sync_directory()


def execute(operation, key, argument):
    global appended
    current = values.get(key)
    if operation == "read":
        return current
    expected, new = argument if operation == "cas" else (current, argument)
    if current != expected:
        return False
    values[key] = new
    appended += 1
    try:
        write("journal", "a", [(key, new)])
        if appended % compact_after == 0:
            compact()
    except OSError as error:
        # The journal may end with a part of a line, which only a restart removes.
        print("cannot write:", error, flush=True)
        os._exit(1)
    return True


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        try:
            request = json.loads(self.rfile.readline())
            with lock:
                result = execute(*request)
            self.wfile.write(json.dumps(result).encode() + b"\n")
        except (ConnectionError, ValueError):
            pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


recover()
Server(("", port), Handler).serve_forever()
