"""A reference client that implements harness/docs/client-protocol.md, except for `rollback-txn`, `remove-txn` and `ack`.

Its store is this process's memory, so run it with --concurrency 1. Replace the body of each case
with requests to a real store.
"""

import collections, itertools, time

from deposed_client import Fail, Ok, Session, classified

SUPPORTS = """read write cas watch append acquire renew release fenced-write put-leased list-txn
register-txn bank-transfer bank-read set-add set-read counter-add counter-read enqueue
dequeue delete write-text read-text replica-txn range-txn stream-send stream-poll stream-commit
stream-read stream-txn stream-abort stream-begin stream-end""".split()

registers, expiries, holders, open_txns = {}, {}, {}, {}
lists = collections.defaultdict(list)
numbers = collections.Counter()
aborted = set()
revisions = itertools.count(1)


def transaction_step(f, step):
    match f, step:
        case "list-txn" | "replica-txn", ["r", key, _]:
            return ["r", key, list(lists[key])]
        case "range-txn", ["rp", [first, last], _]:
            rows = [[key, list(lists[key])] for key in range(first, last + 1) if lists[key]]
            return ["rp", [first, last], rows]
        case "register-txn", ["r", key, _]:
            return ["r", key, registers.get(key)]
        case _, ["append", key, element]:
            lists[key].append(element)
        case _, ["w", key, value]:
            registers[key] = value
    return step


def committed(partition):
    """Returns the committed records before the first of an open transaction."""
    pending = [value for sends in open_txns.values() for _, name, value in sends if name == partition]
    records = itertools.takewhile(lambda record: record[1] not in pending, lists[partition])
    return [record for record in records if (partition, record[1]) not in aborted]


def stream_steps(steps):
    """Every poll starts at the group's committed offsets, so it calls all partitions reassigned."""
    commits = [step[1:] for step in steps if step[0] == "commit"]
    if any(first < numbers[partition] for partition, (first, _) in commits):
        raise Fail("stale-token")
    for partition, (_, last) in commits:
        numbers[partition] = last + 1
    results = list(steps)
    for index, (f, *arguments) in sorted(enumerate(steps), key=lambda step: step[1][0] != "poll"):
        if f == "poll":
            partitions = [f"{arguments[0]}-{number}" for number in range(4)]
            unread = {name: [r for r in committed(name) if r[0] >= numbers[name]] for name in partitions}
            results[index] = [f, {name: records[:9] for name, records in unread.items() if records}, partitions]
        elif f == "send":
            partition, value = arguments
            results[index] = [f, partition, [len(lists[partition]), value]]
            lists[partition].append(results[index][2])
    return results


@classified
def perform(session, f, value):
    """Returns the reply's value. An operation without a result repeats the request's."""
    match f, value:
        case "read", [key, _] if key.startswith("log-"):
            return [key, {"values": lists[key]}]
        case "read", ["volume", _]:
            return ["volume", {"last": registers.get("volume")}]
        case "read" | "read-text", [key, _]:
            expired = key in expiries and expiries[key] < time.monotonic()
            return [key, None if expired else registers.get(key)]
        case "cas", [key, [old, _]] if registers.get(key) != old:
            raise Fail("precondition")
        case ("write" | "write-text" | "delete", [key, new]) | ("cas", [key, [_, new]]):
            registers[key] = new  # It is None for a delete.
            lists[key].append([next(revisions), new])
        case "watch", [key, {"after": after}]:
            return [key, {"after": after, "events": [e for e in lists[key] if e[0] > after]}]
        case "append", [key, {"id": id}]:
            lists[key].append(id)
        case "acquire", [lock, _]:
            if lock in holders:
                raise Fail("locked")
            holders[lock] = next(revisions)
            return [lock, {"token": holders[lock]}]
        case "renew" | "release", [lock, {"token": token}]:
            if holders.get(lock) != token:
                raise Fail("not held")
            if f == "release":
                del holders[lock]
        case "fenced-write", [key, {"token": token, "id": id}]:
            if (token or 0) < numbers[key]:
                raise Fail("stale-token")
            numbers[key], registers[key] = token or 0, id
        case "put-leased", [key, {"lease_ms": lease_ms}]:
            registers[key], expiries[key] = 1, time.monotonic() + lease_ms / 1000
        case "list-txn" | "range-txn" | "replica-txn" | "register-txn", steps:
            return [transaction_step(f, step) for step in steps]
        case "bank-transfer", {"from": source, "to": target, "amount": amount}:
            numbers.update({source: -amount, target: amount})
        case "bank-read", {"accounts": accounts}:
            return [numbers[account] for account in range(accounts)]
        case "set-add", element:
            lists["set"].append(element)
        case "set-read", _:
            return lists["set"]
        case "counter-add", amount:
            numbers["counter"] += amount
        case "counter-read", _:
            return numbers["counter"]
        case "enqueue", element:
            lists["queue"].append(element)
        case "dequeue", _:
            return Ok(value=lists["queue"].pop(0) if lists["queue"] else None)
        case "stream-send" | "stream-poll" | "stream-commit" | "stream-txn", steps:
            return stream_steps(steps)
        case "stream-abort", _:
            raise Fail("rolled-back")
        case "stream-read", [partition, _]:
            return [partition, {"values": committed(partition)}]
        case "stream-begin", [producer, sends]:
            # In place of a timeout, any other transaction that has records is aborted too.
            for other in [name for name in open_txns if open_txns[name]]:
                aborted.update((partition, value) for _, partition, value in open_txns.pop(other))
            open_txns[producer] = sends
            return [producer, stream_steps(sends)]
        case "stream-end", [producer, sends]:
            if open_txns.get(producer) != sends:
                raise Fail("stale-token")
            del open_txns[producer]


Session(SUPPORTS).serve(perform)
