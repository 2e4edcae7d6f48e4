# The client for the protocol of Kafka, on librdkafka.
#
# A stream is a topic, and its consumers are a group of the same name. The driver learns from its own node which
# broker leads each partition, and goes there, so replies name that broker.
#
# A send that has not been acknowledged may always take effect: even NOT_LEADER_OR_FOLLOWER can follow an append.
# A transaction has certainly failed if the client never asked to commit it, or was fenced.
import time

try:
    import confluent_kafka as kafka
    import confluent_kafka.admin
    from confluent_kafka import KafkaError, KafkaException, TopicPartition
except ImportError:
    exit_without_driver("python3-confluent-kafka")

session = Session(OPERATIONS, forks=True)
PARTITIONS = 4
PREFIX = setting("prefix", "deposed-")
HAS_RETRIES = bool(flag("retries"))
IS_IDEMPOTENT = bool(flag("idempotence"))
if IS_IDEMPOTENT and (not HAS_RETRIES or setting("acks", "all") != "all"):
    give_up("the setting `idempotence` needs `retries` to be true and `acks` to be all")

# The least that brokers allow by default. An open transaction of a client that has died lasts as long.
SESSION_MS = 6000
POLL_SECONDS, POLLED_MAX = 0.05, 500
# A send that has had to look for another leader has waited for at least this long.
RETRY_SECONDS = 0.1
# No broker is replaced before it has been silent for this long.
SILENT_MICROSECONDS = 1_000_000
REFUSALS = {"_FENCED", "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID"}

CONNECTION = {
    "bootstrap.servers": f"{bracketed(HOST)}:{PORT}",
    "security.protocol": ("SASL_" if setting("user") else "") + ("SSL" if setting("ca_file") else "PLAINTEXT"),
    "reconnect.backoff.max.ms": 500,
    "allow.auto.create.topics": False,
    "log_level": 2,
}
if setting("user"):
    CONNECTION["sasl.mechanism"] = setting("mechanism", "PLAIN")
    CONNECTION |= {"sasl.username": setting("user"), "sasl.password": setting("password", "")}
if setting("ca_file"):
    CONNECTION["ssl.ca.location"] = setting("ca_file")
CONSUMING = CONNECTION | {
    "isolation.level": setting("isolation", "read-committed").replace("-", "_"),
    "enable.auto.commit": False,
    "check.crcs": True,
    # A deposed leader calls an offset out of range that it has never had. That must not move the consumer.
    "auto.offset.reset": "error",
    "fetch.wait.max.ms": 100,
    "fetch.error.backoff.ms": 100,
}

deadline_at = 0
known_topics = set()


def remaining():
    """Returns the seconds that the operation has left. The driver cannot be interrupted, so each call gets them."""
    return max(deadline_at - time.monotonic(), 0.01)


def is_late():
    return time.monotonic() >= deadline_at


def located(name):
    """Returns the topic and the number of a partition such as `events-2`."""
    stream, _, number = name.rpartition("-")
    return PREFIX + stream, int(number)


def name_of(topic, number):
    return f"{topic.removeprefix(PREFIX)}-{number}"


def node_at(host):
    names = (node["name"] for node in session.nodes if host.strip("[]") in (node["name"], node["addr"], node.get("client_addr")))
    return next(names, None)


def decoded(message):
    """Returns the offset and the integer of a record. Anything else stays a string, so that a checker sees it."""
    text = (message.value() or b"").decode(errors="replace")
    return [message.offset(), int(text) if text.removeprefix("-").isdecimal() else text]


def describe_topic(client, topic):
    """Returns the cluster's metadata about a topic, which is created if it is missing."""
    has_asked = False
    while not is_late():
        try:
            metadata = client.list_topics(topic, remaining())
            if len(metadata.topics[topic].partitions) >= PARTITIONS:
                known_topics.add(topic)
                return metadata
            if not has_asked:
                has_asked, admin = True, kafka.admin.AdminClient(CONNECTION)
                wanted = kafka.admin.NewTopic(topic, PARTITIONS, int(setting("replicas", -1)))
                admin.create_topics([wanted], request_timeout=remaining())[topic].result()
        except KafkaException as error:
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise Fail(reason_of(error)) from None
        time.sleep(0.05)
    raise Fail(f"the topic {topic} does not have {PARTITIONS} partitions")


def leader_host(client, topic, number):
    metadata = describe_topic(client, topic)
    leader = metadata.brokers.get(metadata.topics[topic].partitions[number].leader)
    if not leader:
        raise Fail("LEADER_NOT_AVAILABLE")
    return leader.host


class Producer:
    """A producer, which is transactional if it has an identity."""

    def __init__(self, identity=None):
        self.statistics, self.server = None, None
        config = CONNECTION | {
            "linger.ms": 0,
            # The time for which a leader waits for its followers, so that there is room for a retry.
            "request.timeout.ms": int(TIMEOUT * 1000 / 3),
            "statistics.interval.ms": int(RETRY_SECONDS * 1000),
            "stats_cb": self.note_statistics,
        }
        if identity:
            config |= {"transactional.id": PREFIX + identity, "transaction.timeout.ms": SESSION_MS}
        else:
            config |= {"acks": setting("acks", "all"), "enable.idempotence": IS_IDEMPOTENT, "message.timeout.ms": 0}
            config |= {} if HAS_RETRIES else {"retries": 0}
        self.driver = kafka.Producer(config)
        if identity:
            try:
                self.driver.init_transactions(remaining())
            except KafkaException as error:
                self.close()
                raise Fail(reason_of(error)) from None

    def close(self):
        self.driver = None

    def note_statistics(self, text):
        self.statistics = text

    def send(self, name, value):
        topic, number = located(name)
        if topic not in known_topics:
            describe_topic(self.driver, topic)
        began, reports = time.monotonic(), []
        self.driver.produce(topic, str(value), partition=number, on_delivery=lambda *report: reports.append(report))
        while not reports and not is_late():
            self.driver.poll(remaining())
        if not reports:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
        error, message = reports[0]
        if error:
            raise KafkaException(error)
        self.server = self.leader(topic, number, is_in_doubt=time.monotonic() - began >= RETRY_SECONDS)
        return ["send", name, [message.offset(), value]]

    def leader(self, topic, number, is_in_doubt):
        """Returns the node to which the driver sends a partition's records. Only its statistics tell."""
        for attempt in range(3):
            if not is_in_doubt and self.statistics:
                statistics = json.loads(self.statistics)
                partition = statistics["topics"].get(topic, {}).get("partitions", {}).get(str(number), {})
                for broker in statistics["brokers"].values():
                    # The driver may have left a silent broker since the statistics from before the send.
                    is_current = attempt > 0 or 0 <= broker["rxidle"] < SILENT_MICROSECONDS
                    if broker["nodeid"] >= 0 and broker["nodeid"] == partition.get("leader") and is_current:
                        return node_at(broker["nodename"].rpartition(":")[0])
            self.statistics, is_in_doubt = None, False
            while self.statistics is None and not is_late():
                self.driver.poll(RETRY_SECONDS)
        return None

    def abort(self, cause):
        """Ends a transaction that was never asked to commit, and fails the operation."""
        try:
            self.driver.abort_transaction(remaining())
        except KafkaException:
            self.close()
        is_refused = isinstance(cause, KafkaException) and cause.args[0].name() in REFUSALS
        raise Fail("stale-token" if is_refused else reason_of(cause)) from None

    def commit(self):
        try:
            self.driver.commit_transaction(remaining())
        except KafkaException as exception:
            error = exception.args[0]
            if error.name() in REFUSALS:
                self.close()
                raise Fail("stale-token") from None
            if not error.txn_requires_abort():
                raise
            # The outcome stays unknown unless the coordinator agrees to the abort.
            self.driver.abort_transaction(remaining())
            raise Fail(reason_of(error)) from None


class Consumer:
    """A member of a stream's group. It keeps what it has polled until an operation has reported that."""

    def __init__(self, stream):
        self.topic = PREFIX + stream
        self.records, self.reassigned, self.positions = {}, set(), {}
        # The generation of the group in which the partitions were assigned, and the last that was reported.
        self.generation = self.reported_generation = None
        timers = {"session.timeout.ms": SESSION_MS, "heartbeat.interval.ms": 500, "max.poll.interval.ms": 2 * SESSION_MS}
        self.driver = kafka.Consumer(CONSUMING | timers | {"group.id": self.topic})
        describe_topic(self.driver, self.topic)
        self.driver.subscribe([self.topic], on_assign=self.take_over, on_revoke=self.give_up)

    def take_over(self, _, partitions):
        self.generation = self.driver.consumer_group_metadata()
        for found in self.driver.committed(partitions, remaining()) if partitions else []:
            if found.error:
                raise KafkaException(found.error)
            self.reassigned.add(name_of(self.topic, found.partition))
            self.positions[found.partition] = found.offset if found.offset >= 0 else kafka.OFFSET_BEGINNING
        self.seek()

    def give_up(self, *_):
        self.reassigned.update(name_of(self.topic, number) for number in self.positions)
        self.records, self.positions = {}, {}

    def seek(self):
        self.driver.assign([TopicPartition(self.topic, *position) for position in self.positions.items()])

    def poll(self):
        wait = POLL_SECONDS
        for _ in range(POLLED_MAX):
            message, wait = self.driver.poll(wait), 0
            if message is None:
                break
            if not message.error():
                self.records.setdefault(name_of(self.topic, message.partition()), []).append(decoded(message))
                self.positions[message.partition()] = message.offset() + 1
            elif message.error().code() == KafkaError._AUTO_OFFSET_RESET:
                self.seek()
                break
            elif message.error().fatal():
                raise KafkaException(message.error())
        return ["poll", self.records, sorted(self.reassigned)]

    def note_reported(self):
        self.records, self.reassigned, self.reported_generation = {}, set(), self.generation


def next_offsets(commits):
    return [TopicPartition(*located(name), last + 1) for _, name, (_, last) in commits]


class Client:
    """The producers and consumers of this process. Each is made when an operation first needs it."""

    def __init__(self):
        self.plain = self.transactional = self.begun = self.reader = self.admin = None
        self.consumers = {}

    def consumer(self, stream):
        if stream not in self.consumers:
            self.consumers[stream] = Consumer(stream)
        return self.consumers[stream]

    def owner(self, commits):
        """Returns the consumer that has polled what is to be committed."""
        consumer = self.consumers.get(commits[0][1].rpartition("-")[0])
        if not consumer or not consumer.reported_generation:
            raise Fail("this client has not polled those records")
        return consumer

    def stream_send(self, steps):
        self.plain = self.plain or Producer()
        results = [self.plain.send(name, value) for _, name, value in steps]
        return Ok(value=results, node=self.plain.server)

    def stream_poll(self, steps):
        consumer = self.consumer(steps[0][1])
        result = consumer.poll()
        consumer.note_reported()
        return [result]

    def stream_commit(self, steps):
        if steps:
            try:
                self.owner(steps).driver.commit(offsets=next_offsets(steps), asynchronous=False)
            except KafkaException as error:
                if error.args[0].name() in REFUSALS | {"REBALANCE_IN_PROGRESS", "_ASSIGNMENT_LOST"}:
                    raise Fail("stale-token") from None
                raise

    def stream_read(self, request):
        topic, number = located(request[0])
        self.reader = self.reader or kafka.Consumer(CONSUMING | {"group.id": PREFIX + "reader", "enable.partition.eof": True})
        leader = leader_host(self.reader, topic, number)
        # Nothing is ever deleted, so a partition that begins later has lost records.
        self.reader.assign([TopicPartition(topic, number, kafka.OFFSET_BEGINNING)])
        records, error = [], None
        while not error:
            message = self.reader.poll(remaining())
            error = KafkaError(KafkaError._TIMED_OUT) if message is None or is_late() else message.error()
            records += [] if error else [decoded(message)]
        self.reader.unassign()
        if error.code() != KafkaError._PARTITION_EOF:
            is_damage = error.code() in (KafkaError._BAD_MSG, KafkaError.INVALID_MSG)
            raise Fail(("damaged: " if is_damage else "") + reason_of(error))
        # The driver follows a failover without a word, and the reply must not name a broker that has not served it.
        if leader_host(self.reader, topic, number) != leader:
            raise Fail("the leader has changed during the read")
        return Ok(value=[request[0], {"values": records}], node=node_at(leader))

    def stream_txn(self, steps, aborts=False):
        commits = [step for step in steps if step[0] == "commit"]
        # A poll may rejoin the group. The offsets were polled before that, so they carry the old generation.
        generation = commits and self.owner(commits).reported_generation
        pollers = {step[1]: self.consumer(step[1]) for step in steps if step[0] == "poll"}
        if not (self.transactional and self.transactional.driver is not None):
            self.transactional = Producer(f"process-{session.process}")
        producer, results = self.transactional, []
        try:
            producer.driver.begin_transaction()
            for step in steps:
                if step[0] == "send":
                    results.append(producer.send(*step[1:]))
                else:
                    results.append(poll_or_end(pollers[step[1]]) if step[0] == "poll" else step)
            if commits:
                producer.driver.send_offsets_to_transaction(next_offsets(commits), generation, remaining())
        except (KafkaException, Fail) as error:
            producer.abort(error)
        if aborts:
            producer.abort("rolled-back")
        producer.commit()
        for consumer in pollers.values():
            consumer.note_reported()
        return Ok(value=results, node=producer.server)

    def stream_abort(self, steps):
        self.stream_txn(steps, aborts=True)

    def stream_begin(self, request):
        if self.begun:
            self.begun.close()
        self.begun = None
        producer = Producer(request[0])
        try:
            producer.driver.begin_transaction()
            results = [producer.send(name, value) for _, name, value in request[1]]
        except (KafkaException, Fail) as error:
            self.begun = producer
            producer.abort(error)
        self.begun = producer
        return Ok(value=[request[0], results], node=producer.server)

    def stream_end(self, _):
        if not (self.begun and self.begun.driver is not None):
            raise Fail("no transaction is open")
        self.begun.commit()
        return Ok(node=self.begun.server)

    def own_view(self):
        """Returns the metadata that this node has, and its own id in that."""
        admin, self.admin = self.admin or kafka.admin.AdminClient(CONNECTION), None
        metadata = admin.list_topics(timeout=remaining())
        if not metadata.orig_broker_name.split("://")[-1].startswith(CONNECTION["bootstrap.servers"]):
            raise Fail("another broker has answered")
        self.admin = admin
        own = [broker.id for broker in metadata.brokers.values() if node_at(broker.host) == session.node["name"]]
        return metadata, own

    def ready(self, _):
        if not self.own_view()[1]:
            raise Fail("the broker is fenced, or advertises none of the node's addresses")

    def primaries(self, _):
        metadata, own = self.own_view()
        topics = [topic for topic in metadata.topics.values() if topic.topic.startswith(PREFIX)]
        partitions = [(topic.topic, partition) for topic in topics for partition in topic.partitions.values()]
        return [{"group": name_of(topic, partition.id)} for topic, partition in partitions if partition.leader in own]


def reason_of(error):
    error = error.args[0] if isinstance(error, KafkaException) else error
    return f"{error.name()}: {error.str()}" if isinstance(error, KafkaError) else str(error)


def poll_or_end(consumer):
    """Polls in a transaction. A consumer whose assignment has failed halfway cannot go on, so the client ends."""
    try:
        return consumer.poll()
    except KafkaException as error:
        raise Unknown(reason_of(error)) from None


client = Client()


@classified
def perform(session, name, value):
    global deadline_at
    deadline_at = time.monotonic() + (STATUS_TIMEOUT if name in ("ready", "primaries") else max(TIMEOUT, session.patience - 0.5))
    try:
        result = getattr(client, name.replace("-", "_"))(value)
    except KafkaException as error:
        raise Unknown(reason_of(error)) from None
    return Ok({field: given for field, given in result.items() if given is not None}) if isinstance(result, Ok) else result


session.serve(perform)
# A consumer that ends has crashed. It does not tell its group.
os._exit(0)
