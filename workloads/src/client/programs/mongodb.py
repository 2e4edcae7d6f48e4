# The client for the protocol of MongoDB.
#
# It connects to one server at a time: to its own node if that takes writes, and otherwise to the primary that
# its node names. With `retries`, the driver finds the primary and repeats reads and writes, as by default.
# Single reads go where `reads` says.
import gc
import time

# The driver does without these, which would double the time that a client takes to start.
sys.modules.update(dns=None, OpenSSL=None, requests=None)
try:
    import pymongo
    from pymongo import errors, monitoring
    from pymongo.read_concern import ReadConcern
    from pymongo.write_concern import WriteConcern
except ImportError:
    exit_without_driver("python3-pymongo")

session = Session(OPERATIONS + ["warm-up"], forks=True)
HAS_RETRIES = flag("retries")
# NotWritablePrimary, NotPrimaryNoSecondaryOk, NotPrimaryOrSecondary and DuplicateKey, which precede any change.
CERTAIN_ERRORS = {"10107", "13435", "13436", "11000"} | certain_errors()
# The seconds after which a client looks at its own node again. Otherwise it would never find a second primary.
REMOTE_LIFETIME = 3
# The lists of transactions are spread over so many collections.
LIST_COLLECTIONS = 3
# The name by which a server tells the sessions of these clients from all others.
APPLICATION = "deposed " + setting("database", "deposed")
WRITERS = setting("write_concern", "majority")
WRITE_CONCERN = WriteConcern(w=int(WRITERS) if WRITERS.isdigit() else WRITERS, j=flag("journal"))
READ_CONCERN = ReadConcern(setting("read_concern", "linearizable"))
READS_GO_TO = setting("reads", "primary")
if READS_GO_TO not in ("primary", "own-node", "replicas"):
    give_up(f"setting `reads` is `{READS_GO_TO}`, but must be primary or own-node or replicas")
SINGLE_READS = ("read", "read-text", "set-read", "counter-read")
# Only a primary has the level linearizable.
REPLICA_READ_CONCERN = ReadConcern("majority") if READ_CONCERN.level == "linearizable" else READ_CONCERN
TRANSACTION_READ_CONCERN = ReadConcern(setting("transaction_read_concern", "snapshot"))


class LastReply(monitoring.CommandListener):
    """Remembers which server has answered last, and in which term if that was a write."""

    host = term = None

    def succeeded(self, event):
        time_of_write = event.reply.get("opTime")
        self.host = event.connection_id[0]
        self.term = time_of_write.get("t") if isinstance(time_of_write, dict) else None

    def started(self, event):
        pass

    failed = started


class Servers:
    """The driver's clients, and the one that operations go to."""

    def __init__(self):
        self.clients, self.current, self.expires, self.indexed = {}, None, 0, set()
        self.next_sweep, self.can_sweep = 0, True
        self.reader, self.reader_expires = None, 0

    def client(self, *addresses, **options):
        if addresses not in self.clients:
            if setting("user"):
                options.update(username=setting("user"), password=setting("password"))
                options.update(authSource=setting("auth_database", "admin"))
            if setting("ca_file"):
                options.update(tls=True, tlsCAFile=setting("ca_file"))
            options.update(appname=APPLICATION, uuidRepresentation="standard", event_listeners=[last_reply])
            self.clients[addresses] = pymongo.MongoClient(list(addresses), **options)
        return self.clients[addresses]

    def direct(self, address):
        timeouts = dict(serverSelectionTimeoutMS=1000, connectTimeoutMS=1000)
        return self.client(address, directConnection=True, retryWrites=False, retryReads=False, **timeouts)

    def own(self):
        return self.direct(f"{bracketed(HOST)}:{PORT}")

    def primary(self):
        if HAS_RETRIES:
            self.current = self.current or self.discovering()
        elif self.current is None or time.monotonic() > self.expires:
            status = self.own().admin.command("isMaster")
            if status["ismaster"]:
                self.current, self.expires = self.own(), float("inf")
            elif "primary" in status:
                self.current, self.expires = self.direct(status["primary"]), time.monotonic() + REMOTE_LIFETIME
                self.current.admin.command("ping")
            else:
                raise Fail("no primary")
        return self.current

    def replica(self):
        if self.reader is None or time.monotonic() > self.reader_expires:
            self.reader = self.find_secondary()
            self.reader_expires = time.monotonic() + REMOTE_LIFETIME
        return self.reader

    def find_secondary(self):
        """Returns the own node if it is a secondary, or else another that it knows, or else the primary."""
        status = self.own().admin.command("isMaster")
        if status.get("secondary"):
            return self.own()
        for address in status.get("hosts", []) + status.get("passives", []):
            with contextlib.suppress(errors.PyMongoError):
                if address != status.get("me") and self.direct(address).admin.command("isMaster").get("secondary"):
                    return self.direct(address)
        return self.primary()

    def discovering(self):
        seeds = [f"{bracketed(node.get('client_addr', node['addr']))}:{PORT}" for node in session.nodes]
        return self.client(*seeds, retryWrites=True, retryReads=True)

    def forget(self):
        """Makes the next operation look for its server again."""
        self.reader = None
        if not HAS_RETRIES:
            self.current = None

    def discard(self):
        """Drops the driver's clients. A deadline interrupts them anywhere, even while they hold a lock."""
        self.clients, self.current, self.reader = {}, None, None
        # Closing would need those locks. The threads of those that were dropped earlier end here.
        gc.collect()


last_reply, servers = LastReply(), Servers()


def database(client):
    return client.get_database(setting("database", "deposed"), write_concern=WRITE_CONCERN, read_concern=READ_CONCERN)


def list_collection(db, key):
    return db[f"lists{key % LIST_COLLECTIONS}"]


def transaction_collections(db):
    return [db.registers, db.accounts] + [list_collection(db, key) for key in range(LIST_COLLECTIONS)]


def is_indexed(collection):
    if collection.name not in servers.indexed and "sk_1" in collection.index_information():
        servers.indexed.add(collection.name)
    return collection.name in servers.indexed


def create_collections(db):
    """Creates what transactions use, since they cannot at every read concern."""
    for collection in transaction_collections(db):
        # Even a request for an index that exists waits for a majority.
        if not is_indexed(collection):
            collection.create_index("sk")
            servers.indexed.add(collection.name)


def warm_up():
    """Connects, and looks for the indexes.

    That takes a dozen round trips. As a part of the first operation they can exceed its time on a busy machine. The
    client is then replaced, the next one starts over, and these starts keep the machine busy. Here each step has the
    time of an operation, so a server that hangs holds a client up no longer than usual.
    """
    with deadline(session, "warm-up"):
        servers.own().admin.command("ping")
    with deadline(session, "warm-up"):
        db = database(servers.primary())
    for collection in transaction_collections(db):
        with deadline(session, "warm-up"):
            is_indexed(collection)


def abort_abandoned_transactions(admin):
    """Aborts the transactions that other clients have left open when they timed out.

    A transaction outlives its connection, by default for a minute. Until then every write to its documents
    conflicts, which would pass for a stall of the store.
    """
    if time.monotonic() < servers.next_sweep:
        return
    servers.next_sweep = time.monotonic() + TIMEOUT
    idle = {"type": "idleSession", "appName": APPLICATION, "transaction.timeInactiveMicros": {"$gt": TIMEOUT * 1e6}}
    try:
        found = admin.aggregate([{"$currentOp": {"idleSessions": True}}, {"$match": idle}])
        # An empty list would mean all sessions.
        if abandoned := [{"id": operation["lsid"]["id"]} for operation in found]:
            admin.command("killSessions", abandoned, codec_options=admin.codec_options)
        servers.can_sweep = True
    except errors.OperationFailure:
        # A store that only speaks the protocol may lack these commands.
        servers.can_sweep = False


session_times = {}


@contextlib.contextmanager
def causal_session(client):
    """Continues this client's one causally consistent session, whichever server it is connected to by now."""
    with client.start_session(causal_consistency=True) as current:
        if session_times:
            current.advance_cluster_time(session_times["cluster"])
            current.advance_operation_time(session_times["operation"])
        yield current
        if current.cluster_time and current.operation_time:
            session_times.update(cluster=current.cluster_time, operation=current.operation_time)


class Operation:
    """One operation. Until it calls `write`, it has certainly had no effect."""

    def __init__(self):
        self.may_have_written = False
        self.is_on_replica = False

    def write(self, request, *arguments, **options):
        self.may_have_written = True
        return request(*arguments, **options)

    def update(self, collection, key, change):
        # An update that changes nothing is not replicated, so a primary that has been replaced would confirm it.
        change = {**change, "$inc": {"version": 1, **change.get("$inc", {})}}
        self.write(collection.update_one, {"_id": key}, change, upsert=True)

    def confirm_mismatch(self, collection, key, old):
        """After a write that matched nothing, which for the same reason proves nothing, reads what it met."""
        self.may_have_written = False
        if stored(collection, key) == old:
            raise Fail("the document has changed meanwhile")

    def perform(self, name, value):
        if name == "ready":
            status = servers.own().admin.command("isMaster")
            # A server that is in no replica set yet is ready to be put into one.
            if "setName" in status and not status["ismaster"] and not status["secondary"]:
                raise Fail("neither primary nor secondary")
            return None
        if name == "primaries":
            status = servers.own().admin.command("isMaster")
            # The last eight bytes of an election's id are its term.
            term = {"epoch": int(str(status["electionId"])[8:], 16)} if "electionId" in status else {}
            return [term] if status["ismaster"] else []
        if name == "replica-txn":
            return self.snapshot(value)
        self.is_on_replica = name in SINGLE_READS and READS_GO_TO != "primary"
        if self.is_on_replica:
            db = database(servers.own() if READS_GO_TO == "own-node" or session.is_read_back else servers.replica())
            db = db.with_options(read_concern=REPLICA_READ_CONCERN, read_preference=pymongo.ReadPreference.NEAREST)
        else:
            db = database(servers.primary())
        if name.endswith("-txn") or name.startswith("bank-"):
            return self.transact(db, name, value)
        if name in ("set-add", "set-read", "counter-add", "counter-read", "enqueue", "dequeue", "ack"):
            return self.on_collection(db, name, value)
        return self.on_key(db.values, name, *value)

    def on_key(self, values, name, key, argument):
        if name == "read" and key.startswith("log-"):
            return [key, {"values": stored(values, key) or []}]
        if name in ("read", "read-text"):
            return [key, stored(values, key)]
        if name in ("write", "write-text"):
            self.update(values, key, {"$set": {"v": argument}})
        elif name == "append":
            self.update(values, key, {"$push": {"v": argument["id"]}})
        elif name == "delete":
            if not self.write(values.delete_one, {"_id": key}).deleted_count:
                # That is not replicated, and a read would confirm it only at the level linearizable.
                self.update(values, key, {"$unset": {"v": ""}})
        else:
            old, new = argument
            change = {"$set": {"v": new}, "$inc": {"version": 1}}
            if not self.write(values.update_one, {"_id": key, "v": old}, change).matched_count:
                self.confirm_mismatch(values, key, old)
                raise Fail("precondition")
        return None

    def on_collection(self, db, name, value):
        if name == "set-read":
            return [document["_id"] for document in db.set.find(batch_size=1_000_000)]
        if name == "counter-read":
            return stored(db.values, "counter") or 0
        if name == "dequeue":
            # An element stays until it is acknowledged, so a dequeue that times out cannot have taken it.
            order = [("deliveries", 1), ("_id", 1)]
            head = self.write(db.queue.find_one_and_update, {}, {"$inc": {"deliveries": 1}}, sort=order)
            return Ok(value=head and head["_id"])
        if name == "ack":
            self.write(db.queue.delete_one, {"_id": value})
        elif name == "counter-add":
            self.update(db.values, "counter", {"$inc": {"v": value}})
        else:
            self.write((db.set if name == "set-add" else db.queue).insert_one, {"_id": value})
        return None

    def snapshot(self, steps):
        """Reads lists on the own node, in one command and so from one snapshot."""
        self.is_on_replica = True
        match = [{"$match": {"_id": {"$in": [key for _, key, _ in steps]}}}]
        others = [{"$unionWith": {"coll": f"lists{key}", "pipeline": match}} for key in range(1, LIST_COLLECTIONS)]
        db = database(servers.own())
        lists = db.get_collection(
            "lists0", read_concern=ReadConcern("snapshot"), read_preference=pymongo.ReadPreference.NEAREST
        )
        with causal_session(db.client) as current:
            found = {row["_id"]: row["v"] for row in lists.aggregate(match + others, session=current)}
        return [["r", key, found.get(key, [])] for _, key, _ in steps]

    def transact(self, db, name, value):
        abort_abandoned_transactions(db.client.admin)
        create_collections(db)
        with causal_session(db.client) as txn:
            concerns = dict(read_concern=TRANSACTION_READ_CONCERN, write_concern=WRITE_CONCERN)
            if HAS_RETRIES and name != "rollback-txn":
                return self.write(txn.with_transaction, lambda txn: run_steps(db, txn, name, value), **concerns)
            txn.start_transaction(**concerns)
            result = run_steps(db, txn, name, value)
            if name == "rollback-txn":
                txn.abort_transaction()
                raise Fail("rolled-back")
            self.write(txn.commit_transaction)
            return result


def stored(collection, key, **options):
    return (collection.find_one({"_id": key}, **options) or {}).get("v")


def remove_list(lists, txn, key, element):
    """Takes a list out of every range. Half of them are deleted, and the others get another indexed value."""
    if stored(lists, key, session=txn) != [element]:
        raise Fail("precondition")
    if key % 2 == 0:
        lists.delete_one({"_id": key}, session=txn)
    else:
        lists.update_one({"_id": key}, {"$set": {"sk": -1}}, session=txn)


def run_steps(db, txn, name, value):
    def put(collection, key, change):
        collection.update_one({"_id": key}, {**change, "$setOnInsert": {"sk": key}}, upsert=True, session=txn)

    def balance(account):
        return stored(db.accounts, account, session=txn) or 0

    if name == "bank-read":
        return [balance(account) for account in range(value["accounts"])]
    if name == "bank-transfer":
        source, target = balance(value["from"]), balance(value["to"])
        put(db.accounts, value["from"], {"$set": {"v": source - value["amount"]}})
        put(db.accounts, value["to"], {"$set": {"v": target + value["amount"]}})
        return None
    done = []
    for number, (function, key, argument) in enumerate(value):
        if function == "w":
            put(db.registers, key, {"$set": {"v": argument}})
        elif function == "append":
            put(list_collection(db, key), key, {"$push": {"v": argument}})
        elif function == "remove":
            remove_list(list_collection(db, key), txn, key, argument)
        elif function == "rp":
            match = {"sk": {"$gte": key[0], "$lte": key[1]}}
            found = [list_collection(db, part).find(match, session=txn) for part in range(LIST_COLLECTIONS)]
            argument = sorted([row["_id"], row["v"]] for rows in found for row in rows)
        elif name == "register-txn":
            argument = stored(db.registers, key, session=txn)
        else:
            # Every other step reads through the secondary index.
            rows = list_collection(db, key).find({"sk" if number % 2 else "_id": key}, session=txn)
            argument = [element for row in rows for element in row["v"]]
        done.append([function, key, argument])
    return done


def is_certain(error):
    """Returns whether the error of a write says that it has had no effect."""
    if HAS_RETRIES or not isinstance(error, errors.PyMongoError) or isinstance(error, errors.WriteConcernError):
        return False
    if error.has_error_label("UnknownTransactionCommitResult"):
        return False
    details = getattr(error, "details", None)
    details = details if isinstance(details, dict) else {}
    # The driver also raises its error for "not primary" if only the wait for the replicas has met that.
    is_refusal = str(details.get("code")) in CERTAIN_ERRORS and ("ok" in details or "index" in details)
    return "writeConcernError" not in details and (is_refusal or error.has_error_label("TransientTransactionError"))


def served(result, is_on_replica):
    """Adds the server that has answered last to the result of an operation."""
    reply = result if isinstance(result, Ok) else Ok() if result is None else Ok(value=result)
    known = [node["name"] for node in session.nodes if last_reply.host in node.values()]
    if known and is_on_replica:
        # Any member may answer such a read, so it does not show that its server leads.
        reply.update(node=known[0], role="follower")
    elif known:
        reply["node"] = known[0]
        if last_reply.term is not None and last_reply.term >= 0:
            reply["epoch"] = last_reply.term
    return reply


@classified
def perform(session, name, value):
    operation = Operation()
    try:
        if name == "warm-up":
            return warm_up()
        with deadline(session, name):
            result = operation.perform(name, value)
    except (errors.PyMongoError, TimedOut) as error:
        is_conflict = isinstance(error, errors.OperationFailure) and error.code == 112
        if isinstance(error, TimedOut):
            servers.discard()
        elif not is_conflict:
            servers.forget()
        message = str(error).partition(", full error")[0][:200]
        if is_conflict and not servers.can_sweep:
            message = f"perhaps with an abandoned transaction, since $currentOp or killSessions has failed: {message}"
        if operation.may_have_written and not is_certain(error):
            raise Unknown(message) from None
        time.sleep(0 if is_conflict else 0.1)
        raise Fail(f"conflict: {message}" if is_conflict else message) from None
    except Fail as error:
        time.sleep(0.1 if str(error) == "no primary" else 0)
        raise
    return result if name in ("ready", "primaries") else served(result, operation.is_on_replica)


session.serve(perform)
