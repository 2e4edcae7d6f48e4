import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.net.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.*;
import java.util.stream.Collectors;

/**
 * The part of a deposed client that is the same for every store: the protocol, and what errors mean.
 *
 * <p>One JVM serves many sessions, each with a thread and a {@link Client} of its own. Values are null, Boolean, Long,
 * Double, String, List and Map. All operations are described in harness/docs/client-protocol.md. Needs Java 17.
 */
public final class Deposed {
    /** The operations that change nothing, so that any error is a definite failure. */
    private static final Set<String> READS = Set.of(
            "read", "read-text", "replica-txn", "watch", "set-read", "counter-read", "bank-read", "stream-read", "ready", "primaries");

    /** The connections of one session. Share none with another session. */
    public interface Client {
        /**
         * Performs one operation, and returns the reply's value, an {@link Ok}, or null to repeat the request's.
         *
         * <p>{@link Fail} becomes `fail`. Any other checked exception becomes `info`, or `fail` for a read. An unchecked
         * one counts as a reply that could not be parsed, so wrap your driver's timeouts and the like in {@link Unknown}.
         */
        Object perform(String operation, Object value) throws Exception;

        /** Loads the driver without changing any data. It is called once in each JVM, on a client that is then closed. */
        void warmUp() throws Exception;

        /** Called from another thread when the session ends. Make `perform` return, if an interrupt does not. */
        default void abort() throws Exception {}

        /** Closes all connections and stops all heartbeats, as a crash would: release no lock, and leave no group. */
        void close() throws Exception;
    }

    /** Creates the client of a session, just before its first operation. If this throws, that operation fails. */
    public interface Factory {
        Client create(Session session) throws Exception;
    }

    /** Throw this only if the operation certainly had no effect, and never will. */
    public static final class Fail extends Exception {
        public Fail(String reason) {
            super(reason);
        }
    }

    /** Throw this if the operation may have taken effect, or may still. */
    public static final class Unknown extends Exception {
        public Unknown(String reason) {
            super(reason);
        }
    }

    /** The fields of an `ok` reply, such as `value`, `node` and `epoch`. */
    public record Ok(Map<String, ?> fields) {}

    /** One conversation with deposed. */
    public static final class Session {
        /** The address of this session's node. */
        public final String host;
        public final Map<String, Object> node;
        public final List<Object> nodes;
        /** The number of this session. */
        public final long process;

        private final Map<String, Object> settings;
        private final Factory factory;
        private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
        private volatile Client client;
        private volatile boolean hasEnded;
        private long patienceMs;
        private boolean hasConnected;

        private Session(Map<String, Object> hello, Factory factory) {
            this.factory = factory;
            node = map(hello.get("node"));
            nodes = list(hello.get("nodes"));
            settings = map(hello.get("settings"));
            process = (Long) hello.get("process");
            host = (String) node.getOrDefault("client_addr", node.get("addr"));
        }

        /** Returns one of the `settings` of `[client]`, or null. */
        public String setting(String name) {
            return (String) settings.get(name);
        }

        /** Returns the milliseconds for which to wait: `usualMs`, or more if the present request asks for patience. */
        public int timeoutMs(int usualMs) {
            return (int) Math.max(usualMs, patienceMs);
        }

        /**
         * Returns a TCP connection to the node, which is closed with the session at the latest.
         *
         * <p>If an operation cannot make its first connection, it has certainly failed. So do not call this after the
         * operation has sent something in another way, such as on a connection that you keep.
         */
        public Socket connect(int port, int usualMs) throws Fail, IOException {
            boolean isFirst = !hasConnected;
            hasConnected = true;
            var socket = new Socket(Proxy.NO_PROXY);
            sockets.removeIf(Socket::isClosed);
            sockets.add(socket);
            try {
                if (hasEnded) throw new IOException("the session has ended");
                socket.connect(new InetSocketAddress(host, port), timeoutMs(usualMs));
                socket.setSoTimeout(timeoutMs(usualMs));
                return socket;
            } catch (IOException error) {
                socket.close();
                if (isFirst) throw new Fail("connect: " + error);
                throw error;
            }
        }

        private Client client() throws Fail {
            try {
                if (client == null) client = factory.create(this);
            } catch (Exception error) {
                throw new Fail("connect: " + error);
            }
            if (hasEnded) throw new Fail("the session has ended");
            return client;
        }

        private Map<String, ?> perform(String operation, Object value) {
            hasConnected = false;
            try {
                Object result = client().perform(operation, value);
                return result instanceof Ok ok ? ok.fields : Collections.singletonMap("value", result == null ? value : result);
            } catch (Fail error) {
                return failure("fail", error.getMessage());
            } catch (RuntimeException error) {
                if (!hasEnded) error.printStackTrace();
                return failure("info", "unparsed: " + error);
            } catch (Exception error) {
                return failure(READS.contains(operation) ? "fail" : "info", error instanceof Unknown ? error.getMessage() : error);
            }
        }

        private Map<String, ?> warmUp() throws Exception {
            try {
                client().warmUp();
                return Map.of();
            } catch (Exception error) {
                return failure("fail", error);
            } finally {
                try {
                    close();
                } catch (Exception error) {
                    // It holds nothing yet that it could renew.
                    error.printStackTrace();
                    client = null;
                }
            }
        }

        /** Stops the operation that `worker` may be performing, and then closes the client. */
        private void end(ExecutorService worker) throws Exception {
            hasEnded = true;
            worker.shutdownNow();
            for (Socket socket : sockets) socket.close();
            if (client != null) client.abort();
            worker.awaitTermination(Long.MAX_VALUE, TimeUnit.SECONDS);
            close();
        }

        private void close() throws Exception {
            for (Socket socket : sockets) socket.close();
            if (client != null) client.close();
            client = null;
        }
    }

    private final List<String> supports = new ArrayList<>(List.of("warm-up", "open-session"));
    private final Factory factory;

    private Deposed(List<String> operations, Factory factory) {
        supports.addAll(operations);
        this.factory = factory;
    }

    /** Serves these operations until standard input ends, and then ends the JVM. */
    public static void serve(List<String> operations, Factory factory) {
        // Whatever else the program prints goes to the log, where it cannot be taken for a reply.
        PrintStream replies = System.out;
        System.setOut(System.err);
        orHalt(() -> new Deposed(operations, factory).converse(System.in, replies));
        // A driver's shutdown hooks would take leave of the store.
        Runtime.getRuntime().halt(0);
    }

    /** Serves one session. This thread only reads, so that it notices the end of the input during an operation. */
    private void converse(InputStream input, OutputStream output) throws Exception {
        var requests = new BufferedReader(new InputStreamReader(input, UTF_8));
        var replies = new PrintStream(output, true, UTF_8);
        String line = requests.readLine();
        if (line != null) {
            var session = new Session(map(parse(line)), factory);
            replies.println(json(Map.of("hello", 1, "supports", supports)));
            ExecutorService worker = Executors.newSingleThreadExecutor();
            while ((line = requests.readLine()) != null) {
                var request = map(parse(line));
                worker.execute(() -> orHalt(() -> replies.println(json(answer(session, request)))));
            }
            try {
                session.end(worker);
            } catch (Exception error) {
                // The session may still be active. Its output stays open, so deposed kills the JVM.
                error.printStackTrace();
                Thread.sleep(Long.MAX_VALUE);
            }
        }
        requests.close();
        replies.close();
    }

    private Map<String, Object> answer(Session session, Map<String, Object> request) throws Exception {
        session.patienceMs = (Long) request.getOrDefault("patience_ms", 0L);
        var operation = (String) request.get("f");
        var reply = new HashMap<String, Object>(Map.of("id", request.get("id"), "type", "ok"));
        switch (operation) {
            case "open-session" -> openSession(list(request.get("value")));
            case "warm-up" -> reply.putAll(session.warmUp());
            default -> reply.putAll(session.perform(operation, request.get("value")));
        }
        return reply;
    }

    private void openSession(List<Object> paths) throws IOException {
        var input = new FileInputStream((String) paths.get(0));
        var output = new FileOutputStream((String) paths.get(1));
        new Thread(() -> orHalt(() -> converse(input, output))).start();
    }

    private static Map<String, ?> failure(String type, Object reason) {
        return Map.of("type", type, "error", String.valueOf(reason));
    }

    private interface Task {
        void run() throws Exception;
    }

    /** A thread that died alone would look like a store that does not answer. */
    private static void orHalt(Task task) {
        try {
            task.run();
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    @SuppressWarnings("unchecked")
    public static List<Object> list(Object value) {
        return (List<Object>) value;
    }

    @SuppressWarnings("unchecked")
    public static Map<String, Object> map(Object value) {
        return (Map<String, Object>) value;
    }

    /** Returns a value as one line of JSON. */
    public static String json(Object value) {
        if (value == null || value instanceof Number || value instanceof Boolean) return String.valueOf(value);
        if (value instanceof Collection<?> items) {
            return items.stream().map(Deposed::json).collect(Collectors.joining(",", "[", "]"));
        }
        if (value instanceof Map<?, ?> fields) {
            var text = new StringJoiner(",", "{", "}");
            fields.forEach((name, field) -> text.add(json(name.toString()) + ":" + json(field)));
            return text.toString();
        }
        var text = new StringBuilder("\"");
        for (char c : ((String) value).toCharArray()) {
            if (c < ' ' || c == '"' || c == '\\') text.append(String.format("\\u%04x", (int) c));
            else text.append(c);
        }
        return text.append('"').toString();
    }

    /** Returns the value of a JSON text, or throws an unchecked exception. */
    public static Object parse(String text) {
        var parser = new Parser(text);
        Object value = parser.value();
        if (!text.substring(parser.at).isBlank()) throw parser.error();
        return value;
    }

    private static final class Parser {
        private static final Pattern NUMBER = Pattern.compile("-?\\d+((?:\\.\\d+)?(?:[eE][-+]?\\d+)?)");
        private final String text;
        private int at;

        Parser(String text) {
            this.text = text;
        }

        Object value() {
            if (takes("null")) return null;
            if (takes("true")) return true;
            if (takes("false")) return false;
            if (takes("\"")) return string();
            if (takes("[")) {
                var items = new ArrayList<Object>();
                while (continues("]", items.isEmpty())) items.add(value());
                return items;
            }
            if (takes("{")) {
                var fields = new LinkedHashMap<String, Object>();
                while (continues("}", fields.isEmpty())) {
                    if (!(value() instanceof String name) || !takes(":")) throw error();
                    fields.put(name, value());
                }
                return fields;
            }
            Matcher number = NUMBER.matcher(text).region(at, text.length());
            if (!number.lookingAt()) throw error();
            at = number.end();
            if (number.group(1).isEmpty()) return Long.valueOf(number.group());
            return Double.valueOf(number.group());
        }

        private String string() {
            var string = new StringBuilder();
            for (char c; (c = text.charAt(at++)) != '"'; string.append(c)) {
                if (c != '\\') continue;
                char escape = text.charAt(at++);
                if (escape == 'u') c = (char) Integer.parseInt(text, at, at += 4, 16);
                else c = "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(escape));
            }
            return string.toString();
        }

        private boolean continues(String end, boolean isFirst) {
            if (takes(end)) return false;
            if (!isFirst && !takes(",")) throw error();
            return true;
        }

        private boolean takes(String word) {
            while (at < text.length() && Character.isWhitespace(text.charAt(at))) at++;
            if (!text.startsWith(word, at)) return false;
            at += word.length();
            return true;
        }

        IllegalArgumentException error() {
            return new IllegalArgumentException("not JSON at offset " + at + ": " + text.substring(0, Math.min(text.length(), 200)));
        }
    }
}
