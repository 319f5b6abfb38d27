package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.util.Arrays;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;

/** A master that does not answer, and another that says who leads. */
class PulseTest {
    @Test
    void aMasterIsLeftOnlyForAnotherLeader() throws Exception {
        InetAddress here = InetAddress.getByName("127.0.0.1");
        HttpServer other = HttpServer.create(new InetSocketAddress(here, 0), 0);
        Queue<URI> told = new ConcurrentLinkedQueue<>();
        try (ServerSocket hangs = new ServerSocket(0, 50, here)) { // connects, and no more
            URI slow = URI.create("http://127.0.0.1:" + hangs.getLocalPort());
            AtomicReference<String> leader = new AtomicReference<>("//localhost:" + hangs.getLocalPort());
            AtomicInteger asked = new AtomicInteger();
            other.createContext("/redirect", exchange -> {
                exchange.getResponseHeaders().add("Location", leader.get());
                exchange.sendResponseHeaders(307, -1);
                exchange.close();
                asked.incrementAndGet();
            });
            other.start();
            URI follower = URI.create("http://127.0.0.1:" + other.getAddress().getPort());
            Pulse pulse = new Pulse(1, 50, () -> slow, () -> Arrays.asList(slow, follower), told::add);
            pulse.start();
            Eventually.is("the other is asked again and again", () -> asked.get() > 2);
            assertTrue(told.isEmpty(), "it leads, by whatever name: " + told);
            leader.set("//127.0.0.1:1");
            Eventually.is("its successor is told", () -> URI.create("http://127.0.0.1:1").equals(told.peek()));
            pulse.end();
        } finally {
            other.stop(0);
        }
    }
}
