package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.Log;
import org.apache.mesos.state.InMemoryState;
import org.apache.mesos.state.LevelDBState;
import org.apache.mesos.state.LogState;
import org.apache.mesos.state.State;
import org.apache.mesos.state.Variable;
import org.apache.mesos.state.ZooKeeperState;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** Variables and logs, in the masters and in ZooKeeper. */
class StateTest {
    private static Cluster cluster;

    @BeforeAll
    static void start() throws Exception {
        cluster = new Cluster(3);
        System.setProperty("tepui.master", cluster.address());
    }

    @AfterAll
    static void end() throws Exception {
        System.clearProperty("tepui.master");
        cluster.close();
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /** What every State promises. */
    private static void check(State state) throws Exception {
        Variable absent = state.fetch("jobs").get();
        assertEquals(0, absent.value().length);
        assertFalse(state.names().get().hasNext());
        Variable first = state.store(absent.mutate(bytes("one"))).get();
        assertArrayEquals(bytes("one"), first.value());
        assertNull(state.store(absent.mutate(bytes("late"))).get(), "somebody else was faster");
        Variable second = state.store(first.mutate(bytes("two"))).get();
        assertArrayEquals(bytes("two"), state.fetch("jobs").get().value());
        List<String> names = new ArrayList<>();
        state.names().get().forEachRemaining(names::add);
        assertEquals(Collections.singletonList("jobs"), names);
        assertFalse(state.expunge(first).get());
        assertTrue(state.expunge(second).get());
        assertFalse(state.names().get().hasNext());
    }

    @Test
    void variablesAreInTheMasters() throws Exception {
        check(new LogState("127.0.0.1:2181", 3, TimeUnit.SECONDS, "/old/framework", 1, "/var/lib/replica"));
        check(new LevelDBState("/var/lib/framework"));
    }

    /** It comes with the jar of Mesos, and its variables are made of our class. */
    @Test
    void variablesAreInMemory() throws Exception {
        State state = new InMemoryState();
        state.store(state.fetch("jobs").get().mutate(bytes("one"))).get();
        assertArrayEquals(bytes("one"), state.fetch("jobs").get().value());
    }

    @Test
    void variablesAreInZooKeeper() throws Exception {
        try (ZooKeeperServer server = new ZooKeeperServer()) {
            check(new ZooKeeperState(server.address(), 10, TimeUnit.SECONDS, "/chronos/state"));
            check(new ZooKeeperState(server.address(), 10, TimeUnit.SECONDS, "/secret/", "digest", bytes("ops:secret")));
        }
    }

    /** Chronos reads all of its jobs again and again. */
    @Test
    void readingCostsZooKeeperNoWrites() throws Exception {
        try (ZooKeeperServer server = new ZooKeeperServer()) {
            State state = new ZooKeeperState(server.address(), 10, TimeUnit.SECONDS, "/chronos/state");
            Variable stored = state.store(state.fetch("jobs").get().mutate(bytes("one"))).get();
            long before = server.transactions();
            for (int i = 0; i < 10; i++) {
                assertArrayEquals(bytes("one"), state.fetch("jobs").get().value());
            }
            assertEquals(before, server.transactions());
            server.disconnectAll();
            assertArrayEquals(bytes("two"), state.store(stored.mutate(bytes("two"))).get().value());
        }
    }

    @Test
    void aWriteOutlivesTheLeader() throws Exception {
        State state = new LogState("127.0.0.1:2181", 3, TimeUnit.SECONDS, "/durable", 1, "/var/lib/replica");
        Variable stored = state.store(state.fetch("id").get().mutate(bytes("42"))).get();
        cluster.startMaster(cluster.killLeader());
        assertArrayEquals(bytes("43"), state.store(stored.mutate(bytes("43"))).get().value());
    }

    @Test
    void aMasterThatHangsIsNotWaitedFor() throws Exception {
        System.setProperty("tepui.master", cluster.address(cluster.leader()));
        Log log = new Log(2, "/var/lib/patient", "127.0.0.1:2181", 3, TimeUnit.SECONDS, "/patient/log");
        Log.Writer writer = new Log.Writer(log, 30, TimeUnit.SECONDS, 1);
        int paused = cluster.pauseLeader();
        try {
            writer.append(bytes("one"), 20, TimeUnit.SECONDS);
        } finally {
            cluster.resume(paused);
        }
    }

    @Test
    void aLogHasOneWriter() throws Exception {
        Log log = new Log(2, "/var/lib/aurora", "127.0.0.1:2181", 3, TimeUnit.SECONDS, "/aurora/log");
        Log.Writer writer = new Log.Writer(log, 30, TimeUnit.SECONDS, 1);
        Log.Position one = writer.append(bytes("one"), 30, TimeUnit.SECONDS);
        Log.Position two = writer.append(bytes("two"), 30, TimeUnit.SECONDS);
        Log.Reader reader = new Log.Reader(log);
        List<String> read = new ArrayList<>();
        reader.read(one, reader.ending(), 30, TimeUnit.SECONDS)
                .forEach(it -> read.add(new String(it.data, StandardCharsets.UTF_8)));
        assertEquals(Arrays.asList("one", "two"), read);
        assertArrayEquals(bytes("two"), reader.read(two, two, 30, TimeUnit.SECONDS).get(0).data);
        Log.Position late = log.position(new byte[] {0, 0, 0, 0, 0, 0, 1, 0});
        assertThrows(Log.OperationFailedException.class, () -> reader.read(late, late, 30, TimeUnit.SECONDS));
        assertEquals(one, log.position(one.identity()));

        writer.truncate(two, 30, TimeUnit.SECONDS);
        assertEquals(two, reader.beginning());
        assertEquals(1, reader.read(two, reader.ending(), 30, TimeUnit.SECONDS).size());
        assertThrows(Log.OperationFailedException.class, () -> reader.read(one, two, 30, TimeUnit.SECONDS));

        Log.Writer next = new Log.Writer(log, 30, TimeUnit.SECONDS, 1);
        assertThrows(Log.WriterFailedException.class, () -> writer.append(bytes("late"), 30, TimeUnit.SECONDS));
        assertTrue(next.append(bytes("three"), 30, TimeUnit.SECONDS).compareTo(two) > 0);
    }
}
