package tepui.mesos;

import java.io.IOException;
import java.net.URI;
import java.util.Collection;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Subscribes a scheduler at whoever leads, reads its events, and does so again after each end of the stream. */
final class Subscriber {
    private static final Logger LOG = Logger.getLogger(Subscriber.class.getName());
    private static final int FIRST_PAUSE_MS = 200, LONGEST_PAUSE_MS = 15_000;
    /** Three heartbeats, which come every 15 s, and a little: a master that is only slow keeps us. */
    private static final int SILENCE_MS = 46_000;
    /** A master that knows of no leader waits so long for one, seconds; then it has a little time to say so. */
    private static final String WAIT = "tepui-wait: 10";
    private static final int ANSWER_MS = 15_000;
    /** mesos.v1.scheduler.Event.Type. */
    static final int SUBSCRIBED = 1, ERROR = 7;

    /** What becomes of events, all on the subscriber's thread. */
    interface Listener {
        /** An event of that type. */
        void subscribed(Fields event, URI master) throws IOException;

        void event(Fields event) throws IOException;

        void lost();

        /** For good. */
        void refused(String why);
    }

    private final Masters masters;
    private final Supplier<byte[]> subscription;
    private final String account;
    private final Link link;
    private final Listener listener;
    private final Thread thread = new Thread(this::run, "mesos-events");
    private final Set<String> said = new HashSet<>();
    private volatile boolean ended;
    private volatile Http stream; // or null
    private volatile URI elected; // who took the place of a master that hangs, until it is asked; or null
    private volatile Collection<URI> known; // masters
    private final Pulse pulse = new Pulse(Pulse.PAUSE_MS, Pulse.PATIENCE_MS, this::asked, () -> known, this::leads);

    /** {@code subscription} is the call with which a master is asked, once there is a connection to it. */
    Subscriber(Masters masters, Supplier<byte[]> subscription, String account, Link link, Listener listener) {
        this.masters = masters;
        this.subscription = subscription;
        this.account = account;
        this.link = link;
        this.listener = listener;
        known = masters.known();
    }

    void start() {
        thread.setDaemon(true);
        thread.start();
        pulse.start();
    }

    /** No subscription follows the one that there is, which goes on. */
    void last() {
        ended = true;
        pulse.end();
        if (link.now() == null) {
            close();
        }
    }

    void close() {
        ended = true;
        pulse.end();
        again();
        thread.interrupt();
    }

    /** Ends the subscription that there is; unless this was the last one, another follows. */
    void again() {
        Http open = stream;
        if (open != null) {
            open.close();
        }
    }

    /** Whose stream it is, or will be; or null. */
    private URI asked() {
        Http open = stream;
        return open == null ? null : open.to;
    }

    private void leads(URI leader) {
        Http open = stream;
        if (open != null && !open.to.equals(leader)) {
            LOG.info(leader + " is the new leader");
            elected = leader;
            open.close();
        }
    }

    private void run() {
        int pause = FIRST_PAUSE_MS;
        while (!ended) {
            long began = System.nanoTime();
            try {
                URI leader = elected;
                elected = null;
                listen(leader == null ? masters.next() : leader);
            } catch (IOException | RuntimeException e) {
                String why = "connection to the master failed: " + e.getMessage();
                if (!ended && elected == null) { // each reason once, until there is a connection again
                    LOG.log(said.add(why) ? Level.WARNING : Level.FINE, why);
                }
            }
            boolean was = link.lose();
            if (was) {
                listener.lost();
            }
            if (was && System.nanoTime() - began > TimeUnit.MILLISECONDS.toNanos(LONGEST_PAUSE_MS)) {
                pause = FIRST_PAUSE_MS;
            } else if ((was || masters.allAsked()) && !ended) {
                sleep(ThreadLocalRandom.current().nextInt(pause / 2, pause));
                pause = Math.min(2 * pause, LONGEST_PAUSE_MS);
            }
        }
    }

    private static void sleep(int ms) {
        try {
            Thread.sleep(ms);
        } catch (InterruptedException e) {
            // the driver ends
        }
    }

    private void listen(URI at) throws IOException {
        Http connected;
        try {
            connected = new Http(at);
        } catch (IOException e) {
            masters.unreachable(at);
            throw new IOException("cannot connect to " + at + ": " + e.getMessage(), e);
        }
        try (Http http = connected) {
            stream = http;
            if (ended) { // close() may have come before
                return;
            }
            http.patience(ANSWER_MS);
            int answer = http.post(Calls.PATH, subscription.get(),
                    Calls.TYPE, Calls.ACCEPT, account, WAIT, masters.notThere());
            switch (answer) {
                case 200:
                    read(http, at);
                    break;
                case 307:
                    masters.redirected(at, http.header("Location"));
                    break;
                case 400:
                case 401:
                case 403:
                    refused("the master rejected this framework: " + answer + " " + http.text());
                    break;
                default:
                    throw new IOException(at + " returned " + answer + " " + http.text());
            }
        } finally {
            stream = null;
        }
    }

    private void read(Http http, URI at) throws IOException {
        String streamId = http.header("Mesos-Stream-Id");
        for (byte[] record; (record = http.record()) != null; ) {
            Fields event = new Fields(record);
            switch ((int) event.number(1)) {
                case SUBSCRIBED:
                    http.patience(SILENCE_MS);
                    said.clear();
                    masters.learn(at, http.header("tepui-masters"));
                    known = masters.known();
                    link.open(new Session(at, streamId));
                    listener.subscribed(event, at);
                    break;
                case ERROR:
                    refused(event.message(8).text(1));
                    return;
                default:
                    try {
                        listener.event(event);
                    } catch (IOException e) {
                        LOG.log(Level.SEVERE, "skipping an event that cannot be parsed", e);
                    }
            }
        }
        if (!ended) {
            throw new IOException(at + " closed the stream");
        }
    }

    /** After this no other subscription may follow, however long callbacks take: it would oust the next scheduler. */
    private void refused(String why) {
        ended = true;
        LOG.severe(why);
        listener.refused(why);
    }
}
