package tepui.mesos;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.function.Supplier;
import java.util.logging.Logger;

/** Sends a scheduler's calls, one after the other over one connection: whoever makes them never waits. */
public final class Calls {
    private static final Logger LOG = Logger.getLogger(Calls.class.getName());
    static final String PATH = "/api/v1/scheduler";
    static final String TYPE = "Content-Type: application/x-protobuf", ACCEPT = "Accept: application/x-protobuf";
    static final int ANSWER_MS = 30_000;
    /** Calls that would do harm if they were done twice. */
    private static final List<String> ONCE = Arrays.asList("ACCEPT", "MESSAGE");

    /** In the place of an answer's status: the master has not heard of the call, or nobody knows whether it has. */
    public static final int UNHEARD = 0, UNKNOWN = -1;

    /** Told when a call came to nothing. */
    public interface Refused {
        /** {@code status} is that of the master's answer, or one of the above. */
        void because(int status, String why);
    }

    private final Link link;
    private final String account;
    private final Worker worker = new Worker("mesos-calls");
    private volatile Http connection; // changed by the worker's thread, like the next
    private Session connectedFor;

    Calls(Link link, String account) {
        this.link = link;
        this.account = account;
    }

    /** Sends a call of a type; what it says is asked for when it goes out. */
    void send(String type, Supplier<byte[]> call, Refused refused) {
        worker.execute(() -> post(type, call, (status, why) -> {
            LOG.warning(type + " failed: " + (status > 0 ? status + " " : "") + why);
            refused.because(status, why);
        }));
    }

    /** The session has ended: its master may never answer the call that is on its way. */
    void lost() {
        Http open = connection;
        if (open != null) {
            open.close();
        }
    }

    /** Does something when all calls so far are sent, and takes no more. */
    void end(Runnable last) {
        worker.execute(() -> {
            disconnect();
            last.run();
        });
        worker.shutdown();
    }

    /** Sends a call, again if the master dies of which nobody knows whether it took it. */
    private void post(String type, Supplier<byte[]> call, Refused refused) {
        String trouble = "not connected to the master";
        Session broken = null; // whose connection for calls has ended, and maybe nothing else
        for (Session to = link.soon(null); to != null; to = next(to, broken)) {
            broken = broken == to ? null : to;
            try {
                connect(to);
            } catch (IOException e) {
                trouble = e.toString();
                continue;
            }
            try {
                int status = connection.post(PATH, call.get(), TYPE, ACCEPT,
                        to.streamId == null ? null : "Mesos-Stream-Id: " + to.streamId, account);
                String text = connection.text();
                if (status != 503 && status != 307) {
                    if (status / 100 != 2) {
                        refused.because(status, text);
                    }
                    return;
                }
                // It does not lead any more. What it was about to do may have been done.
                trouble = status + " " + text;
                broken = null;
                if (ONCE.contains(type)) {
                    refused.because(status == 503 ? UNKNOWN : UNHEARD, trouble);
                    return;
                }
            } catch (IOException e) {
                disconnect();
                trouble = e.toString();
                if (ONCE.contains(type)) {
                    refused.because(UNKNOWN, trouble);
                    return;
                }
            }
        }
        refused.because(UNHEARD, trouble);
    }

    /** The same session once more when only this connection of it has broken; or the next one. */
    private Session next(Session to, Session broken) {
        return to == broken && link.now() == to ? to : link.soon(to);
    }

    private void connect(Session to) throws IOException {
        if (connection != null && (connectedFor != to || !connection.alive())) {
            disconnect();
        }
        if (connection == null) {
            connection = new Http(to.master);
            connection.patience(ANSWER_MS);
            connectedFor = to;
        }
    }

    private void disconnect() {
        if (connection != null) {
            connection.close();
            connection = null;
        }
    }
}
