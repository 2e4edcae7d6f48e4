"""A set that repeats a failed fsync and trusts the second result, as PostgreSQL did until 2018.

Each element has a page of its own, which no later write makes dirty again.
"""
import json, os, socket

PAGE = 4096
journal = open("journal", "ab+", buffering=0)
os.fsync(os.open(".", os.O_RDONLY))
journal.seek(0)
elements = [int(page) for page in iter(lambda: journal.read(PAGE), b"") if page.strip(b"\0")]


def handle(f, value):
    if f == "set-read":
        return elements
    journal.write((b"%d" % value).ljust(PAGE))
    try:
        os.fsync(journal.fileno())
    except OSError:
        os.fsync(journal.fileno())
    elements.append(value)
    return value


listener = socket.create_server(("", 7000), backlog=128)
while True:
    with listener.accept()[0] as link:
        try:
            link.sendall(json.dumps(handle(*json.loads(link.makefile().readline()))).encode() + b"\n")
        except (OSError, ValueError):
            pass
