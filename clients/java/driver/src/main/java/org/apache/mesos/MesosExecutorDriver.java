package org.apache.mesos;

import java.io.IOException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.SlaveInfo;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;
import tepui.mesos.Environment;
import tepui.mesos.Fields;
import tepui.mesos.Http;
import tepui.mesos.Unacknowledged;
import tepui.mesos.Worker;
import tepui.mesos.Writer;

/** The same as {@link MesosSchedulerDriver} for custom executors, with the agent's v1 executor API. */
public class MesosExecutorDriver implements ExecutorDriver {
    private static final Logger LOG = Logger.getLogger(MesosExecutorDriver.class.getName());
    private static final String TYPE = "Content-Type: application/x-protobuf", ACCEPT = "Accept: application/x-protobuf";
    /** mesos.v1.executor.Call.Type, and its field in Call. */
    private static final int SUBSCRIBE = 1, SUBSCRIBE_FIELD = 4, UPDATE = 2, UPDATE_FIELD = 5, MESSAGE = 3, MESSAGE_FIELD = 6;
    private static final int SHORTEST_PAUSE_MS = 100, LONGEST_PAUSE_MS = 2_000;

    private final Executor executor;
    private final Worker callbacks = new Worker("mesos-callbacks"), calls = new Worker("mesos-calls");
    private final CountDownLatch started = new CountDownLatch(1), sent = new CountDownLatch(1), ended = new CountDownLatch(1);
    private final Unacknowledged unacknowledged = new Unacknowledged();
    private volatile Status status = Status.DRIVER_NOT_STARTED; // changed under "this"
    private volatile Environment environment;
    private volatile Http stream;
    private boolean registered, isOver; // of the callbacks' thread

    public MesosExecutorDriver(Executor executor) {
        if (executor == null) {
            throw new NullPointerException("executor must not be null");
        }
        this.executor = executor;
    }

    @Override
    public synchronized Status start() {
        if (status == Status.DRIVER_NOT_STARTED) {
            environment = new Environment();
            status = Status.DRIVER_RUNNING;
            Thread events = new Thread(this::listen, "mesos-events");
            events.setDaemon(true);
            events.start();
            started.countDown();
        }
        return status;
    }

    @Override
    public Status stop() {
        return end(Status.DRIVER_STOPPED);
    }

    @Override
    public Status abort() {
        return end(Status.DRIVER_ABORTED);
    }

    private synchronized Status end(Status as) {
        boolean afterAbort = status == Status.DRIVER_ABORTED && as == Status.DRIVER_STOPPED;
        if (status != Status.DRIVER_RUNNING && !afterAbort) {
            return status;
        }
        status = as;
        calls.execute(() -> { // after the updates that wait
            Http open = stream;
            if (open != null) {
                open.close();
            }
            sent.countDown();
            callbacks.execute(ended::countDown); // after the callback that is under way
            callbacks.shutdown();
        });
        calls.shutdown();
        return afterAbort ? Status.DRIVER_ABORTED : as;
    }

    @Override
    public Status join() {
        if (status != Status.DRIVER_NOT_STARTED) {
            // Who stops it in a callback, or because of one, must not wait for that.
            CountDownLatch end = status == Status.DRIVER_RUNNING ? ended : sent;
            try {
                end.await();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
        return status;
    }

    @Override
    public Status run() {
        Status s = start();
        return s == Status.DRIVER_RUNNING ? join() : s;
    }

    @Override
    public Status sendStatusUpdate(TaskStatus update) {
        if (update.getState() == TaskState.TASK_STAGING) {
            LOG.severe("aborting the driver: an executor may not send TASK_STAGING");
            return abort();
        }
        if (status != Status.DRIVER_RUNNING) {
            return status;
        }
        TaskStatus full = update.toBuilder()
                .setSource(TaskStatus.Source.SOURCE_EXECUTOR)
                .setTimestamp(System.currentTimeMillis() / 1000.0)
                .setExecutorId(environment.executor)
                .setSlaveId(environment.agentId)
                .build();
        return call(UPDATE, UPDATE_FIELD, unacknowledged.updated(full.toByteArray()));
    }

    @Override
    public Status sendFrameworkMessage(byte[] data) {
        return status == Status.DRIVER_RUNNING
                ? call(MESSAGE, MESSAGE_FIELD, new Writer().add(2, data)) : status;
    }

    /** An update that does not get through goes with the next subscription, or after it. */
    private Status call(int type, int field, Writer message) {
        calls.execute(() -> {
            try (Http http = new Http(environment.agent)) {
                int answer = http.post(environment.path, envelope(type, field, message), TYPE, environment.token);
                if (answer != 202) {
                    LOG.warning("the agent rejected a call: " + answer + " " + http.text());
                }
            } catch (IOException e) {
                LOG.warning("connection to the agent failed: " + e);
                Http open = stream;
                if (type == UPDATE && open != null) {
                    open.close(); // another subscription follows
                }
            }
        });
        return status;
    }

    private byte[] envelope(int type, int field, Writer message) {
        Writer call = new Writer().add(1, environment.executor.toByteArray())
                .add(2, environment.framework.toByteArray()).add(3, type);
        return call.add(field, message).bytes();
    }

    /** The events' thread: subscribes, and again until the agent has been away for too long. */
    private void listen() {
        long seen = System.nanoTime();
        while (status == Status.DRIVER_RUNNING) {
            boolean was = false;
            try (Http http = new Http(environment.agent)) {
                stream = http;
                int answer = http.post(environment.path, envelope(SUBSCRIBE, SUBSCRIBE_FIELD, unacknowledged.message()),
                        TYPE, ACCEPT, environment.token);
                if (answer != 200) {
                    throw new IOException(answer + " " + http.text());
                }
                was = true;
                for (byte[] record; (record = http.record()) != null; ) {
                    event(new Fields(record));
                }
            } catch (IOException | RuntimeException e) {
                LOG.log(Level.FINE, "subscription to the agent failed", e);
            }
            if (was) {
                seen = System.nanoTime();
            }
            if (TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - seen) >= environment.recoveryMs) {
                shutdown();
                return;
            }
            try {
                Thread.sleep(ThreadLocalRandom.current().nextInt(SHORTEST_PAUSE_MS, LONGEST_PAUSE_MS));
            } catch (InterruptedException e) {
                return;
            }
        }
    }

    private void event(Fields event) throws IOException {
        switch ((int) event.number(1)) { // mesos.v1.executor.Event.Type
            case 1: // SUBSCRIBED
                subscribed(event.message(2));
                break;
            case 2: { // LAUNCH
                TaskInfo task = TaskInfo.parseFrom(event.message(4).get(1));
                unacknowledged.launched(task.getTaskId().getValue(), task.toByteArray());
                callback(() -> executor.launchTask(this, task));
                break;
            }
            case 3: { // KILL
                TaskID task = TaskID.parseFrom(event.message(5).get(1));
                callback(() -> executor.killTask(this, task));
                break;
            }
            case 4: // ACKNOWLEDGED
                unacknowledged.acknowledged(event.message(3));
                break;
            case 5: { // MESSAGE
                byte[] data = event.message(6).get(1);
                callback(() -> executor.frameworkMessage(this, data));
                break;
            }
            case 6: { // ERROR
                String message = event.message(7).text(1);
                callback(() -> {
                    abort();
                    executor.error(this, message);
                });
                break;
            }
            case 7: // SHUTDOWN
                shutdown();
                break;
            default: // heartbeats; task groups go to other executors
        }
    }

    private void subscribed(Fields event) throws IOException {
        // Those that came while this subscription was under way: the agent knows the others by their uuids.
        for (Writer update : unacknowledged.updates()) {
            call(UPDATE, UPDATE_FIELD, update);
        }
        ExecutorInfo self = ExecutorInfo.parseFrom(event.get(1));
        FrameworkInfo framework = FrameworkInfo.parseFrom(event.get(2));
        SlaveInfo agent = SlaveInfo.parseFrom(event.get(3));
        callback(() -> {
            if (registered) {
                executor.reregistered(this, agent);
            } else {
                registered = true;
                executor.registered(this, self, framework, agent);
            }
        });
    }

    /** Lets the executor end its tasks, and ends the process if that takes longer than allowed. */
    private void shutdown() {
        Thread end = new Thread(() -> {
            try {
                Thread.sleep(environment.graceMs);
            } catch (InterruptedException e) {
                // then now
            }
            LOG.severe("the executor did not exit in time");
            Runtime.getRuntime().halt(1);
        }, "mesos-grace");
        end.setDaemon(true);
        end.start();
        callback(() -> {
            isOver = true; // it may still say how its tasks end, and ends by itself
            executor.shutdown(this);
        });
    }

    private void callback(Runnable callback) {
        callbacks.execute(() -> {
            try {
                started.await();
                if (status == Status.DRIVER_RUNNING && !isOver) {
                    callback.run();
                }
            } catch (Throwable t) {
                LOG.log(Level.SEVERE, "aborting the driver: the executor threw an exception", t);
                abort();
            }
        });
    }
}
