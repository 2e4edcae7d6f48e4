import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/** The `stream` workload on Apache Kafka's own driver. A stream is a topic, and its consumers are a group of that name. */
public final class Client implements Deposed.Client, ConsumerRebalanceListener {
    private static final String PREFIX = "deposed-";
    private static final int TIMEOUT_MS = 4000;
    private static final Duration POLL = Duration.ofMillis(50);

    private final Deposed.Session session;
    private final Set<String> reassigned = new TreeSet<>();
    private KafkaProducer<String, String> producer;
    private KafkaConsumer<String, String> member;
    private KafkaConsumer<String, String> reader;
    private long deadlineNs;

    Client(Deposed.Session session) {
        this.session = session;
    }

    @Override
    public Object perform(String operation, Object value) throws Exception {
        deadlineNs = System.nanoTime() + session.timeoutMs(TIMEOUT_MS) * 1_000_000L;
        List<Object> steps = Deposed.list(value);
        try {
            return switch (operation) {
                case "stream-send" -> send(steps);
                case "stream-poll" -> poll(PREFIX + Deposed.list(steps.get(0)).get(1));
                case "stream-commit" -> commit(steps);
                default -> read(steps.get(0));
            };
        } catch (KafkaException error) {
            throw new Deposed.Unknown(error.toString());
        }
    }

    private Object send(List<Object> steps) throws Exception {
        var results = new ArrayList<Object>();
        for (Object step : steps) {
            Object name = Deposed.list(step).get(1), value = Deposed.list(step).get(2);
            var sent = producer().send(new ProducerRecord<>(located(name).topic(), located(name).partition(), null, value.toString()));
            results.add(List.of("send", name, List.of(sent.get(remaining().toNanos(), TimeUnit.NANOSECONDS).offset(), value)));
        }
        return results;
    }

    private Object poll(String topic) {
        if (member == null) {
            member = consumer(Map.of("group.id", topic, "session.timeout.ms", 6000, "heartbeat.interval.ms", 500, "max.poll.interval.ms", 12000));
            member.subscribe(List.of(topic), this);
        }
        var records = new TreeMap<String, Object>();
        try {
            var polled = member.poll(POLL);
            for (var partition : polled.partitions()) records.put(nameOf(partition), decoded(polled.records(partition)));
        } catch (NoOffsetForPartitionException error) {
            member.seekToBeginning(error.partitions());
        }
        var step = List.of("poll", records, List.copyOf(reassigned));
        reassigned.clear();
        return List.of(step);
    }

    private Object commit(List<Object> steps) throws Deposed.Fail {
        if (member == null) throw new Deposed.Fail("this client has not polled those records");
        var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
        for (Object step : steps) {
            long last = (Long) Deposed.list(Deposed.list(step).get(2)).get(1);
            offsets.put(located(Deposed.list(step).get(1)), new OffsetAndMetadata(last + 1));
        }
        // The driver retries a commit, so even a refusal leaves the outcome unknown.
        member.commitSync(offsets, remaining());
        return steps;
    }

    private Object read(Object name) throws Exception {
        if (reader == null) reader = consumer(Map.of());
        TopicPartition partition = located(name);
        Long end = reader.endOffsets(List.of(partition), remaining()).get(partition);
        if (end == null) throw new Deposed.Fail("timed out");
        reader.assign(List.of(partition));
        reader.seek(partition, 0);
        var records = new ArrayList<Object>();
        while (reader.position(partition, remaining()) < end) {
            if (remaining().isZero()) throw new Deposed.Fail("timed out");
            records.addAll(decoded(reader.poll(POLL).records(partition)));
        }
        return List.of(name, Map.of("values", records));
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(partition -> reassigned.add(nameOf(partition)));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        onPartitionsAssigned(partitions);
    }

    @Override
    public void warmUp() throws Exception {
        producer();
        reader = consumer(Map.of());
        perform("stream-read", List.of("events-0"));
    }

    @Override
    public void close() {
        var silently = CloseOptions.timeout(Duration.ZERO).withGroupMembershipOperation(CloseOptions.GroupMembershipOperation.REMAIN_IN_GROUP);
        if (producer != null) producer.close(Duration.ZERO);
        if (member != null) member.close(silently);
        if (reader != null) reader.close(silently);
    }

    private KafkaProducer<String, String> producer() {
        if (producer == null) {
            producer = new KafkaProducer<>(config(Map.of("linger.ms", 0, "max.block.ms", TIMEOUT_MS)), new StringSerializer(), new StringSerializer());
        }
        return producer;
    }

    private KafkaConsumer<String, String> consumer(Map<String, Object> own) {
        var config = config(own);
        // A deposed leader calls an offset out of range that it has never had. That must not move the consumer.
        config.putAll(Map.of("auto.offset.reset", "none", "enable.auto.commit", false, "fetch.max.wait.ms", 100));
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private Map<String, Object> config(Map<String, Object> own) {
        var config = new HashMap<>(own);
        config.putAll(Map.of("bootstrap.servers", session.host + ":" + session.setting("port"), "metric.reporters", "", "enable.metrics.push", false));
        return config;
    }

    private Duration remaining() {
        return Duration.ofNanos(Math.max(deadlineNs - System.nanoTime(), 0));
    }

    private static List<?> decoded(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(record -> List.of(record.offset(), Long.valueOf(record.value()))).toList();
    }

    private static TopicPartition located(Object partition) {
        String name = PREFIX + partition;
        int dash = name.lastIndexOf('-');
        return new TopicPartition(name.substring(0, dash), Integer.parseInt(name.substring(dash + 1)));
    }

    private static String nameOf(TopicPartition partition) {
        return partition.topic().substring(PREFIX.length()) + "-" + partition.partition();
    }

    public static void main(String[] arguments) {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "error");
        Deposed.serve(List.of("stream-send", "stream-poll", "stream-commit", "stream-read"), Client::new);
    }
}
