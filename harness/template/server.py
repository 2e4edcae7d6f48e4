#!/usr/bin/python3
"""A toy store that stands in for yours. The primary keeps the data; other nodes forward to it."""

import json
import socket
import sqlite3
import sys
import threading

if sys.argv[1] == "--version":
    print("0.1")
    sys.exit()
own_address, primary, port, reads = sys.argv[1:]
database = sqlite3.connect("data.db", check_same_thread=False)
database.execute("pragma journal_mode = wal")
database.execute("create table if not exists kv (key primary key, value)")
lock = threading.Lock()
cache = {}


def execute(operation, key, argument):
    with lock, database:
        (current,) = database.execute("select max(value) from kv where key = ?", [key]).fetchone()
        if operation == "read":
            return current
        expected, new = argument if operation == "cas" else (current, argument)
        if current == expected:
            database.execute("replace into kv values (?, ?)", [key, new])
        return current == expected


def forward(operation, key, argument):
    if operation == "read" and reads == "cached" and key in cache:
        return cache[key]
    with socket.create_connection((primary, port), timeout=1) as connection:
        connection.sendall(json.dumps([operation, key, argument]).encode() + b"\n")
        result = json.loads(connection.makefile().readline())
    if operation == "read":
        cache[key] = result
    return result


def serve(connection):
    with connection:
        try:
            request = json.loads(connection.makefile().readline())
            result = (execute if own_address == primary else forward)(*request)
            connection.sendall(json.dumps(result).encode() + b"\n")
        except (OSError, ValueError) as error:
            print(f"request failed: {error}", flush=True)


family = socket.AF_INET6 if ":" in own_address else socket.AF_INET
listener = socket.create_server(("", int(port)), family=family)
while True:
    threading.Thread(target=serve, args=[listener.accept()[0]]).start()
