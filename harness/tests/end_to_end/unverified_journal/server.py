"""A set whose replicas copy the first node's journal, and never verify their own copy."""
import hashlib, json, os, socket, sys, threading, time

ME, PRIMARY = sys.argv[1:]
SIZE = 16
lock = threading.RLock()
journal = open("journal", "ab+", buffering=0)
journal.seek(0)
log = bytearray(journal.read())


def ask_primary(*request):
    with socket.create_connection((PRIMARY, 7000), 2) as link:
        link.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(link.makefile().readline())


def append(records):
    with lock:
        journal.write(records)
        os.fsync(journal.fileno())
        log.extend(records)


def follow():
    while ME != PRIMARY:
        time.sleep(0.1)
        try:
            append(bytes.fromhex(ask_primary("fetch", len(log))))
        except (OSError, ValueError):
            pass


def handle(f, value):
    if f == "state":
        return f"{len(log) // SIZE} {hashlib.sha1(log).hexdigest()}"
    if ME != PRIMARY:
        return ask_primary(f, value)
    if f == "fetch":
        return log[value:].hex()
    if f == "set-read":
        return [int(log[at:at + SIZE]) for at in range(0, len(log), SIZE)]
    append(b"%016d" % value)
    return value


threading.Thread(target=follow, daemon=True).start()
listener = socket.create_server(("", 7000), backlog=128)
while True:
    with listener.accept()[0] as link, lock:
        try:
            link.sendall(json.dumps(handle(*json.loads(link.makefile().readline()))).encode() + b"\n")
        except (OSError, ValueError):
            pass
