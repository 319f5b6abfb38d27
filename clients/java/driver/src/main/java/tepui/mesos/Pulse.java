package tepui.mesos;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Collection;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.logging.Logger;

/**
 * Asks a master now and then whether it is there. One that hangs, or whose machine is gone, takes bytes and closes
 * nothing, and its heartbeats are missed late. As it may only be slow, it is left when another master knows of another
 * leader, and not before.
 */
final class Pulse {
    private static final Logger LOG = Logger.getLogger(Pulse.class.getName());
    static final int PAUSE_MS = 2_000, PATIENCE_MS = 3_000;

    private final int pauseMs, patienceMs;
    private final Supplier<URI> asked;
    private final Supplier<Collection<URI>> all;
    private final Consumer<URI> leads;
    private final Worker worker = new Worker("mesos-pulse");
    private Http connection; // of the worker's thread, like the next
    private URI connectedTo;

    /** {@code asked} is the master to look after, null for now if there is none; {@code leads} hears who took its place. */
    Pulse(int pauseMs, int patienceMs, Supplier<URI> asked, Supplier<Collection<URI>> all, Consumer<URI> leads) {
        this.pauseMs = pauseMs;
        this.patienceMs = patienceMs;
        this.asked = asked;
        this.all = all;
        this.leads = leads;
    }

    void start() {
        worker.scheduleWithFixedDelay(this::beat, pauseMs, pauseMs, TimeUnit.MILLISECONDS);
    }

    void end() {
        worker.execute(this::disconnect);
        worker.shutdown();
    }

    private void beat() {
        URI master = asked.get();
        if (master == null || answers(master)) {
            return;
        }
        for (URI other : all.get()) {
            URI leader = other.equals(master) ? null : leaderFor(other);
            if (leader != null && !isSame(leader, master)) {
                LOG.info(master + " is not responding");
                leads.accept(leader);
                return;
            }
        }
    }

    private boolean answers(URI master) {
        try {
            if (!master.equals(connectedTo)) {
                disconnect();
                connection = new Http(master);
                connection.patience(patienceMs);
                connectedTo = master;
            }
            connection.get("/health");
            connection.rest();
            return true;
        } catch (IOException | RuntimeException e) {
            disconnect();
            return false;
        }
    }

    private void disconnect() {
        if (connection != null) {
            connection.close();
        }
        connection = null;
        connectedTo = null;
    }

    /** Who leads, as far as another master knows; or null. */
    private URI leaderFor(URI other) {
        try (Http http = new Http(other)) {
            http.patience(patienceMs);
            int status = http.get("/redirect");
            String location = http.header("Location");
            return status / 100 == 3 && location != null ? Masters.address(other.resolve(location).toString()) : null;
        } catch (IOException | RuntimeException e) {
            return null;
        }
    }

    /** A framework may call a master by another name than the masters do. */
    private static boolean isSame(URI one, URI other) {
        return new InetSocketAddress(one.getHost(), one.getPort())
                .equals(new InetSocketAddress(other.getHost(), other.getPort()));
    }
}
