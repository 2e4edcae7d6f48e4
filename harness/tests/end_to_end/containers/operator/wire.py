"""The calls between the members and their operator: one JSON object in each line."""

import asyncio
import datetime
import json

CLIENT_PORT, PEER_PORT, STATE_PORT, PROBE_PORT = 7000, 7001, 7002, 7003
LEASE_S = 1.5
CALL_S = 0.7


def log(message):
    print(datetime.datetime.now(datetime.timezone.utc).isoformat(), message, flush=True)


def encode(message):
    return json.dumps(message).encode() + b"\n"


class Link:
    """A connection to one member, wherever `addresses` says that it is."""

    def __init__(self, member, addresses):
        self.member, self.addresses = member, addresses
        self.reader = self.writer = None

    async def call(self, f, **request):
        """Returns the reply, or None."""
        reply = None
        if self.addresses[self.member]:
            try:
                reply = await asyncio.wait_for(self.exchange(request | {"f": f, "to": self.member}), CALL_S)
            except (OSError, ValueError, asyncio.TimeoutError):
                pass
        if not reply:
            self.close()
        return reply

    async def exchange(self, request):
        if not self.writer:
            self.reader, self.writer = await asyncio.open_connection(self.addresses[self.member], PEER_PORT)
        self.writer.write(encode(request))
        return json.loads(await self.reader.readline())

    def close(self):
        if self.writer:
            self.writer.transport.abort()
        self.writer = None
