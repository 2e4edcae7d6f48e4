import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.util.*;

/** One session of a deposed client. All operations are listed in harness/docs/client-protocol.md. */
public final class Client implements Deposed.Client {
    private final Deposed.Session session;

    Client(Deposed.Session session) {
        this.session = session;
    }

    /** Performs one operation, without retries. Replace this with your store's driver, whose jars go into libs/. */
    @Override
    public Object perform(String operation, Object value) throws Exception {
        Object key = Deposed.list(value).get(0);
        // It is null for a read, a number for a write, and [old, new] for a cas.
        Object argument = Deposed.list(value).get(1);
        try (var socket = session.connect(Integer.parseInt(session.setting("port")), 1000)) {
            socket.getOutputStream().write((Deposed.json(Arrays.asList(operation, key, argument)) + "\n").getBytes(UTF_8));
            String line = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8)).readLine();
            if (line == null) throw new Deposed.Unknown("the connection was closed");
            Object result = Deposed.parse(line);
            if (operation.equals("cas") && !(Boolean) result) throw new Deposed.Fail("precondition");
            return operation.equals("read") ? Arrays.asList(key, result) : value;
        }
    }

    /** Loads the driver before any operation is timed. It must change no data. */
    @Override
    public void warmUp() throws Exception {
        perform("read", Arrays.asList("k0", null));
    }

    /** Close your driver here. The sockets of `session.connect` are closed already. */
    @Override
    public void close() {}

    public static void main(String[] arguments) {
        Deposed.serve(List.of("read", "write", "cas"), Client::new);
    }
}
