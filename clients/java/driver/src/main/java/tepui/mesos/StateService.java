package tepui.mesos;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.util.concurrent.TimeUnit;

/**
 * The masters' variables, {@code POST /tepui/v1/state/CALL}: messages of tepui.state.v1 in protobuf. Any master will
 * do, and a call whose answer was lost is sent again; a write carries a mark by which it is done once.
 */
public final class StateService {
    private static final int PAUSE_MS = 200;
    /** A master that knows of no leader waits so long for one, seconds. */
    private static final String WAIT = "tepui-wait: 2";
    /** Whoever needs longer may hang, and another master is asked. */
    private static final int ANSWER_MS = 5_000;
    private static final String TYPE = "Content-Type: application/x-protobuf", ACCEPT = "Accept: application/x-protobuf";

    private final Masters masters;
    private final String account = Account.header();
    private URI last;
    private long revision; // the newest that is known

    public StateService() {
        try {
            masters = new Masters(Settings.masterOfState());
        } catch (IOException e) { // constructors of Mesos, which call this, declare none
            throw new UncheckedIOException(e);
        }
    }

    /** GET and LIST: the answer; their field of the revision is given. */
    synchronized Fields read(String call, Writer request, int revisionField, long timeoutMs) throws IOException {
        return ask(call, request, 0, revisionField, timeoutMs);
    }

    /** The answer to a write, whose mark goes into a field of the request. */
    synchronized Fields write(String call, Writer request, int markField, long timeoutMs) throws IOException {
        return ask(call, request, markField, 3, timeoutMs);
    }

    private Fields ask(String call, Writer request, int markField, int revisionField, long timeoutMs) throws IOException {
        long began = System.nanoTime(), seen = revision;
        byte[] id = Uuids.random(), said = request.bytes();
        for (boolean repeated = false; ; repeated = true) {
            Writer body = new Writer().append(said);
            if (markField > 0) {
                body.add(markField, new Writer().add(1, id).add(2, repeated ? 1 : 0).add(3, seen));
            }
            IOException trouble;
            try {
                last = last == null ? masters.next() : last;
                Fields answer = post(call, body.bytes());
                if (answer != null) {
                    revision = Math.max(revision, answer.number(revisionField));
                    return answer;
                }
                trouble = new IOException("no leading master");
            } catch (Refused e) {
                throw e;
            } catch (IOException e) {
                trouble = e;
            }
            last = null;
            if (TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began) + PAUSE_MS > timeoutMs) {
                SocketTimeoutException late = new SocketTimeoutException("the masters did not respond within " + timeoutMs + " ms");
                late.initCause(trouble);
                throw late;
            }
            try {
                Thread.sleep(PAUSE_MS);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                throw new IOException("interrupted while waiting for a master", trouble);
            }
        }
    }

    /** A refusal that another try would not change. */
    private static final class Refused extends IOException {
        private static final long serialVersionUID = 1;

        Refused(String why) {
            super(why);
        }
    }

    /** Null while nobody leads. */
    private Fields post(String call, byte[] body) throws IOException {
        try (Http http = new Http(last)) {
            http.patience(ANSWER_MS);
            int status = http.post("/tepui/v1/state/" + call, body, TYPE, ACCEPT, account, WAIT);
            if (status == 503) {
                return null;
            }
            if (status != 200) {
                throw new Refused(call + " was rejected: " + status + " " + http.text());
            }
            return new Fields(http.rest());
        }
    }
}
