package tepui.mesos;

import java.io.IOException;
import java.net.URI;
import java.util.function.Consumer;
import java.util.logging.Level;
import java.util.logging.Logger;

/**
 * The life of a scheduler of the v1 interface, which subscribes itself; its calls and events pass as they are.
 *
 * <pre>
 *  DISCONNECTED ──connected()──► CONNECTED ──SUBSCRIBE──► SUBSCRIBED
 *       ▲                                                     │
 *       └───────────────────disconnected()────────────────────┘
 * </pre>
 *
 * A master's error ends it: somebody else may have taken the framework over.
 */
public final class V1Run implements Subscriber.Listener {
    private static final Logger LOG = Logger.getLogger(V1Run.class.getName());

    private final Runnable connected, disconnected;
    private final Consumer<byte[]> received;
    private final Worker callbacks = new Worker("mesos-callbacks");
    private final Link link = new Link(0);
    private final Calls calls;
    private final Subscriber subscriber;
    private boolean isConnected; // as far as the scheduler is told; under "this", as is the next
    private byte[] subscribe; // what the scheduler says since it is connected; or null

    /** {@code credential} may be null; the others are the scheduler's callbacks. */
    public V1Run(String master, byte[] credential, Runnable connected, Runnable disconnected, Consumer<byte[]> received) {
        this.connected = connected;
        this.disconnected = disconnected;
        this.received = received;
        String account = Account.header(credential);
        calls = new Calls(link, account);
        try {
            subscriber = new Subscriber(new Masters(master), this::subscription, account, link, this);
        } catch (IOException e) { // the constructors that call this declare none
            throw new IllegalArgumentException("cannot find a master from " + master + ": " + e.getMessage(), e);
        }
    }

    public void start() {
        subscriber.start();
    }

    /** Sends a Call of a type; without a subscription it is dropped. */
    public void send(String type, byte[] call) {
        if (type.equals(Call.SUBSCRIBE.name())) {
            subscribe(call);
        } else {
            calls.send(type, () -> call, (status, why) -> { });
        }
    }

    public void reconnect() {
        subscriber.again();
    }

    /** Schedulers repeat it until they hear that they are subscribed; the first is enough. */
    private synchronized void subscribe(byte[] call) {
        if (isConnected && subscribe == null) {
            subscribe = call;
            notifyAll();
        }
    }

    private synchronized byte[] subscription() {
        if (!isConnected) {
            isConnected = true;
            callback(connected);
        }
        try {
            while (subscribe == null) {
                wait();
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException("interrupted while waiting for the scheduler to subscribe", e);
        }
        return subscribe;
    }

    @Override
    public void subscribed(Fields event, URI master) {
        event(event);
    }

    @Override
    public void event(Fields event) {
        callback(() -> received.accept(event.bytes()));
    }

    @Override
    public void refused(String why) {
        byte[] error = new Writer().add(1, Subscriber.ERROR).add(8, new Writer().add(1, why)).bytes();
        callback(() -> received.accept(error));
    }

    @Override
    public synchronized void lost() {
        calls.lost();
        isConnected = false;
        subscribe = null;
        callback(disconnected);
    }

    /** An exception ends the process, as with libmesos: the scheduler has missed something. */
    private void callback(Runnable callback) {
        callbacks.execute(() -> {
            try {
                callback.run();
            } catch (Throwable t) {
                LOG.log(Level.SEVERE, "exiting: the scheduler threw an exception", t);
                Runtime.getRuntime().halt(1);
            }
        });
    }
}
