"""One member of a store whose primary an operator chooses. It speaks the protocol of the `standby` client.

The primary acknowledges a write once a standby has it, and answers reads from its own memory. Each answer of a standby
renews its lease. When that runs out, it steps down. With LEASE=false it goes on alone instead, so nothing stops it.
"""

import asyncio
import contextlib
import json
import os
import signal
import time
import zlib

from wire import CLIENT_PORT, LEASE_S, PEER_PORT, PROBE_PORT, STATE_PORT, Link, encode, log

NAME = os.environ["POD_NAME"]
HAS_LEASE = os.environ["LEASE"] == "true"
# Behind a Service, a client finds the primary by connecting again.
REDIRECTS = not os.environ["SERVICE"]
JOURNAL = "/data/journal"
HEARTBEAT_S = 0.3
BATCH_MAX = 500


def clocks():
    """A suspend stops the first clock, and the second can be set back."""
    return time.monotonic(), time.time()


def ok(value=None, epoch=0):
    return {"type": "ok", "value": value, "node": NAME, "token": epoch}


class Log:
    """The durable state: the promised epoch, and entries of the form [epoch, function, key, value]."""

    def __init__(self):
        self.epoch, self.staged = 0, b""
        self.clear()
        self.file = open(JOURNAL, "a+b", buffering=0)
        self.file.seek(0)
        *lines, torn = self.file.read().split(b"\n")
        for line in lines:
            self.apply(*json.loads(line))
        self.file.truncate(self.file.tell() - len(torn))
        os.fsync(self.file.fileno())
        os.fsync(os.open(os.path.dirname(JOURNAL), os.O_RDONLY))

    def __len__(self):
        return len(self.entries)

    def clear(self):
        self.entries, self.digests, self.registers, self.lists = [], [0], {}, {}

    def epoch_at(self, length):
        return self.entries[length - 1][0] if length else 0

    def write(self, epoch, kept, entries):
        """Promises an epoch, and replaces all but the first `kept` entries."""
        self.stage(epoch, kept, entries)
        self.sync()

    def stage(self, epoch, kept, entries):
        """Does the same in memory, so that several writes can share a sync."""
        self.staged += encode([epoch, kept, entries])
        self.apply(epoch, kept, entries)

    def sync(self):
        if not self.staged:
            return
        try:
            while self.staged:
                self.staged = self.staged[self.file.write(self.staged) :]
            os.fdatasync(self.file.fileno())
        except OSError as error:
            log(f"fatal: cannot write the journal: {error}")
            os._exit(1)

    def apply(self, epoch, kept, entries):
        self.epoch = epoch
        if kept < len(self):
            entries = self.entries[:kept] + entries
            self.clear()
        for entry in entries:
            self.entries.append(entry)
            self.digests.append(zlib.crc32(encode(entry), self.digests[-1]))
            _, function, key, value = entry
            if function == "write":
                self.registers[key] = value
            elif function == "append":
                self.lists.setdefault(key, []).append(value)


class Term:
    """One time as the primary."""

    def __init__(self, epoch, first):
        self.epoch = epoch
        # The length of the log with the term's first entry. Earlier ones are committed only with that.
        self.first = first
        self.replicated = 0
        self.renewed = clocks()
        self.changed = asyncio.Event()
        self.tasks = []

    def is_in_touch(self):
        return all(0 <= now - then < LEASE_S for now, then in zip(clocks(), self.renewed))

    def notify(self):
        self.changed.set()
        self.changed = asyncio.Event()

    async def await_change(self):
        try:
            await asyncio.wait_for(self.changed.wait(), HEARTBEAT_S)
        except asyncio.TimeoutError:
            pass


class Member:
    def __init__(self):
        self.log = Log()
        self.term = None
        self.addresses = {}
        self.committed = 0
        # The primary that this standby has caught up with, and when.
        self.primary, self.followed_at = None, 0

    def leads(self):
        if self.term and HAS_LEASE and not self.term.is_in_touch():
            self.step_down("the lease has run out")
        return self.term is not None

    def step_down(self, reason):
        log(f"stepping down: {reason}")
        self.term.notify()
        self.term = None

    def promise(self, epoch):
        if epoch > self.log.epoch:
            if self.term:
                self.step_down(f"epoch {epoch} has begun")
            self.primary = None
            self.log.write(epoch, len(self.log), [])

    def status(self):
        return {
            "type": "status",
            "node": NAME,
            "leads": self.leads(),
            "is_in_touch": bool(self.term) and self.term.is_in_touch(),
            "term": self.log.epoch,
            "last_index": len(self.log),
            "last_term": self.log.epoch_at(len(self.log)),
            "commit": self.committed,
        }

    def promote(self, epoch):
        if epoch != self.log.epoch or epoch == self.log.epoch_at(len(self.log)):
            return
        self.log.write(epoch, len(self.log), [[epoch, "begin", None, None]])
        log(f"promoted to primary in epoch {epoch}")
        self.term = Term(epoch, len(self.log))
        for peer in self.addresses.keys() - {NAME}:
            self.term.tasks.append(asyncio.create_task(self.replicate(self.term, peer)))

    async def replicate(self, term, peer):
        link = Link(peer, self.addresses)
        kept = len(self.log) - 1
        while self.leads() and self.term is term:
            self.log.sync()
            entries, sent = self.log.entries[kept : kept + BATCH_MAX], clocks()
            reply = await link.call(
                "entries",
                primary=NAME,
                epoch=term.epoch,
                kept=kept,
                kept_epoch=self.log.epoch_at(kept),
                entries=entries,
                committed=term.replicated,
            )
            if not reply:
                await asyncio.sleep(HEARTBEAT_S)
            elif reply["epoch"] > term.epoch:
                self.promise(reply["epoch"])
            else:
                kept = reply["length"]
                term.renewed = max(term.renewed, sent)
                if reply["fits"] and kept >= term.first and kept > term.replicated:
                    term.replicated = kept
                    self.committed = max(self.committed, kept)
                    term.notify()
                if kept == len(self.log):
                    await term.await_change()
        link.close()

    def follow(self, primary, epoch, kept, kept_epoch, entries, committed):
        self.promise(epoch)
        reply = {"epoch": self.log.epoch, "fits": False}
        if epoch < self.log.epoch or kept > len(self.log):
            return reply | {"length": len(self.log)}
        if self.log.epoch_at(kept) != kept_epoch:
            return reply | {"length": max(0, kept - BATCH_MAX)}
        length = kept + len(entries)
        # A late message must not take away what a later one has brought.
        if self.log.entries[kept:length] != entries:
            self.log.write(epoch, kept, entries)
        if 0 < committed <= length:
            self.committed = max(self.committed, committed)
            self.primary, self.followed_at = primary, time.monotonic()
        return reply | {"fits": True, "length": length}

    async def answer_peer(self, f, to, **request):
        # The address of a pod may have passed to another.
        if to != NAME:
            return None
        if f == "entries":
            return self.follow(**request)
        self.addresses.update(request["addresses"])
        if f == "prepare":
            if request["epoch"] <= self.log.epoch:
                return None
            self.promise(request["epoch"])
        elif f == "promote":
            self.promote(request["epoch"])
        return self.status()

    async def answer_client(self, f, **request):
        if f == "status":
            return self.status()
        if not self.leads():
            is_recent = time.monotonic() - self.followed_at < LEASE_S
            return {"type": "not-leader", "leader": self.primary if is_recent else None}
        term = self.term
        reply = self.perform(f, request)
        length = len(self.log)
        while self.term is term and term.replicated < length and term.is_in_touch():
            await term.await_change()
        is_safe = term.replicated >= length or not HAS_LEASE
        if is_safe and self.leads() and self.term is term:
            return reply
        return {"type": "info", "error": "no longer the primary"}

    def perform(self, f, request):
        epoch, key = self.term.epoch, request.get("key", request.get("list"))
        if f in ("read", "get"):
            return ok(self.log.registers.get(key), epoch)
        if f == "list":
            return ok(list(self.log.lists.get(key, [])), epoch)
        if f == "cas" and self.log.registers.get(key) != request["old"]:
            return {"type": "precondition"}
        change = ["write", key, request["new"]] if f == "cas" else [f, key, request["value"]]
        self.log.stage(epoch, len(self.log), [[epoch, *change]])
        self.term.notify()
        return ok(None, epoch)

    async def tell_position(self, _, writer):
        """Writes `POSITION DIGEST` once the member has caught up."""
        if 0 < self.committed <= len(self.log):
            writer.write(f"{self.committed} {self.log.digests[self.committed]:x}\n".encode())
        writer.close()


async def answer_probe(reader, writer):
    with contextlib.suppress(OSError):
        await reader.read(4096)
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
    writer.close()


def sessions(answer):
    async def serve(reader, writer):
        try:
            while (line := await reader.readline()).endswith(b"\n"):
                request = json.loads(line)
                if request["f"] == "hello":
                    continue
                reply = await answer(**request)
                if reply and reply.get("type") == "not-leader" and not REDIRECTS and request["f"] != "get":
                    writer.write(encode({"type": "fail", "error": "not the primary"}))
                    break
                writer.write(encode(reply))
        except OSError:
            pass
        finally:
            writer.close()

    return serve


async def main():
    member = Member()
    await asyncio.start_server(sessions(member.answer_peer), "0.0.0.0", PEER_PORT, limit=1 << 24)
    await asyncio.start_server(sessions(member.answer_client), "0.0.0.0", CLIENT_PORT)
    await asyncio.start_server(member.tell_position, "0.0.0.0", STATE_PORT)
    probes = await asyncio.start_server(answer_probe, "0.0.0.0", PROBE_PORT)
    log(f"started with {len(member.log)} entries")
    await probes.serve_forever()


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
asyncio.run(main())
