package tepui.mesos;

import java.io.IOException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Scheduler;
import org.apache.mesos.SchedulerDriver;

/**
 * The life of a scheduler's driver. Three threads: one reads events, one calls the framework back, one sends its
 * calls; so callbacks may block, and calls never do, as with libmesos.
 *
 * <pre>
 *  NOT_STARTED ──start──► RUNNING ──stop──► STOPPED
 *                            │                 ▲
 *                            └─abort─► ABORTED─┘ stop
 * </pre>
 *
 * An aborted driver calls nobody back, but its framework stays at the master, with its tasks and without offers, until
 * the driver is stopped or the process ends: another driver may take over.
 */
public final class SchedulerRun {
    private static final Logger LOG = Logger.getLogger(SchedulerRun.class.getName());
    /** Many programs exit right after stop(): what they said before has so long to get out. */
    private static final int LAST_WORDS_S = 5;

    private final SchedulerDriver driver;
    private final Scheduler scheduler;
    private final String master;
    private final Registration registration;
    private final String account;
    private final Link link;
    private final Calls calls;
    private final Worker worker = new Worker("mesos-callbacks");
    private final Callbacks callbacks;
    private final CountDownLatch started = new CountDownLatch(1), sent = new CountDownLatch(1), ended = new CountDownLatch(1);

    private volatile Status status = Status.DRIVER_NOT_STARTED; // changed under "this"
    private volatile Subscriber subscriber; // null before the start

    public SchedulerRun(SchedulerDriver driver, Scheduler scheduler, String master, Registration registration,
                        boolean acknowledges, byte[] credential) {
        this.driver = driver;
        this.scheduler = scheduler;
        this.master = master;
        this.registration = registration;
        account = Account.header(credential);
        int quietMs = Settings.quietMs();
        link = new Link(quietMs);
        calls = new Calls(link, account);
        callbacks = new Callbacks(this, driver, scheduler, registration, acknowledges, quietMs);
    }

    public Status status() {
        return status;
    }

    boolean isRunning() {
        return status == Status.DRIVER_RUNNING;
    }

    public Status start() {
        try {
            synchronized (this) {
                if (status != Status.DRIVER_NOT_STARTED) {
                    return status;
                }
                subscriber = new Subscriber(new Masters(master), this::subscription, account, link, callbacks);
                status = Status.DRIVER_RUNNING;
            }
            subscriber.start();
            return Status.DRIVER_RUNNING;
        } catch (IOException | RuntimeException e) {
            LOG.log(Level.SEVERE, "cannot use \"" + master + "\" as the master", e);
            status = Status.DRIVER_ABORTED;
            ended.countDown();
            scheduler.error(driver, "Failed to find a master from " + master + ": " + e.getMessage());
            return Status.DRIVER_ABORTED;
        } finally {
            started.countDown();
        }
    }

    /** Without failover the framework ends, and all of its tasks; with it, they wait for its return. */
    public Status stop(boolean failover) {
        Status before;
        synchronized (this) {
            before = status;
            if (before != Status.DRIVER_RUNNING && before != Status.DRIVER_ABORTED) {
                return before;
            }
            status = Status.DRIVER_STOPPED;
            if (link.now() != null) {
                subscriber.last();
            }
            if (!failover && (link.now() != null || before == Status.DRIVER_RUNNING)) {
                sendAnyway(Call.TEARDOWN, null);
            }
            calls.end(() -> {
                if (subscriber != null) {
                    subscriber.close();
                }
                sent.countDown();
                worker.execute(ended::countDown); // join() returns after the callback that is under way
                worker.shutdown();
            });
        }
        try {
            sent.await(LAST_WORDS_S, TimeUnit.SECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        return before == Status.DRIVER_ABORTED ? before : Status.DRIVER_STOPPED;
    }

    public Status abort() {
        synchronized (this) {
            if (status != Status.DRIVER_RUNNING) {
                return status;
            }
            status = Status.DRIVER_ABORTED;
            link.giveUp();
            if (link.now() != null) {
                sendAnyway(Call.SUPPRESS, new Writer());
                callbacks.declineAll();
            }
        }
        subscriber.last();
        worker.execute(ended::countDown); // after error(), if that comes with it
        return Status.DRIVER_ABORTED;
    }

    public Status join() {
        boolean interrupted = false;
        // Who stops it in a callback, or because of one, must not wait for that.
        CountDownLatch end = status == Status.DRIVER_RUNNING ? ended : sent;
        while (status == Status.DRIVER_RUNNING || end.getCount() > 0 && status == Status.DRIVER_STOPPED) {
            try {
                end.await();
            } catch (InterruptedException e) {
                interrupted = true; // libmesos can't be interrupted either
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        return status;
    }

    public Status send(Call type, Writer message) {
        return send(type, message, (status, why) -> { });
    }

    /** Only while the driver runs. */
    public synchronized Status send(Call type, Writer message, Calls.Refused refused) {
        if (isRunning()) {
            calls.send(type.name(), () -> registration.envelope(type, message), refused);
        }
        return status;
    }

    /** The connection to the master has ended; that of a driver that stops does so while its last call is answered. */
    void lost() {
        if (isRunning()) {
            calls.lost();
        }
    }

    /** On the calls' thread, also after an abort. */
    void sendAnyway(Call type, Writer message) {
        calls.send(type.name(), () -> registration.envelope(type, message), (status, why) -> { });
    }

    private byte[] subscription() {
        return registration.envelope(Call.SUBSCRIBE, registration.message());
    }

    public Callbacks callbacks() {
        return callbacks;
    }

    /** Calls the framework back, after everything before; an exception aborts the driver, as with libmesos. */
    void callback(int delayMs, Runnable callback) {
        worker.schedule(() -> {
            try {
                started.await(); // nothing may come before start() has returned
                if (isRunning()) {
                    callback.run();
                }
            } catch (Throwable t) {
                LOG.log(Level.SEVERE, "aborting the driver: the scheduler threw an exception", t);
                abort();
            }
        }, delayMs, TimeUnit.MILLISECONDS);
    }
}
