"""A deposed client. All operations are listed in harness/docs/client-protocol.md."""

import json
import sys

sys.dont_write_bytecode = True  # In a lab this runs as root, who would own __pycache__.
from deposed_client import Fail, Session, classified


@classified
def perform(session, operation, value):
    """Performs one operation, without retries. Replace this with your store's library, or session.http."""
    # The argument is null for a read, a number for a write, and [old, new] for a cas.
    key, argument = value
    with session.connect(session.settings["port"], timeout=1) as connection:
        connection.sendall(json.dumps([operation, key, argument]).encode() + b"\n")
        result = json.loads(connection.makefile().readline())
    if operation == "cas" and not result:
        raise Fail("precondition")
    return [key, result] if operation == "read" else value


Session(supports=["read", "write", "cas"]).serve(perform)
