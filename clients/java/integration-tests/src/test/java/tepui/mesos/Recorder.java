package tepui.mesos;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.mesos.Protos.CommandInfo;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.MasterInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.OfferID;
import org.apache.mesos.Protos.Resource;
import org.apache.mesos.Protos.SlaveID;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.Protos.Value;
import org.apache.mesos.Scheduler;
import org.apache.mesos.SchedulerDriver;

/** A scheduler that runs what it is given as soon as it is offered something, and keeps what it is told. */
class Recorder implements Scheduler {
    private static final double CPUS = 0.1, MEM = 32;

    /** Callbacks by name, with what tells one from the other. */
    final List<String> told = new CopyOnWriteArrayList<>();
    final Map<String, TaskStatus> last = new ConcurrentHashMap<>();
    final Set<Thread> threads = ConcurrentHashMap.newKeySet();
    /** NAME=COMMAND */
    final Queue<String> toRun = new ConcurrentLinkedQueue<>();
    volatile FrameworkID id;
    /** While it is set offers are kept. */
    volatile boolean keeps;
    final Queue<Offer> kept = new ConcurrentLinkedQueue<>();

    static FrameworkInfo.Builder framework() {
        return FrameworkInfo.newBuilder().setUser("").setName("trial").setFailoverTimeout(600).setCheckpoint(true);
    }

    static TaskID task(String id) {
        return TaskID.newBuilder().setValue(id).build();
    }

    static Resource scalar(String name, double value) {
        return Resource.newBuilder().setName(name).setType(Value.Type.SCALAR)
                .setScalar(Value.Scalar.newBuilder().setValue(value)).build();
    }

    static TaskInfo run(String id, String command, SlaveID where) {
        return TaskInfo.newBuilder().setName(id).setTaskId(task(id)).setSlaveId(where)
                .setCommand(CommandInfo.newBuilder().setValue(command))
                .addResources(scalar("cpus", CPUS)).addResources(scalar("mem", MEM)).build();
    }

    void awaitTold(String prefix) {
        Eventually.is(prefix + " is told; was " + told, () -> told.stream().anyMatch(it -> it.startsWith(prefix)));
    }

    void await(String task, TaskState state) {
        Eventually.is(task + " is " + state, () -> last.containsKey(task) && last.get(task).getState() == state);
    }

    private void tell(String what) {
        threads.add(Thread.currentThread());
        told.add(what);
    }

    @Override
    public void registered(SchedulerDriver driver, FrameworkID framework, MasterInfo master) {
        id = framework;
        tell("registered " + framework.getValue());
    }

    @Override
    public void reregistered(SchedulerDriver driver, MasterInfo master) {
        tell("reregistered");
    }

    @Override
    public void resourceOffers(SchedulerDriver driver, List<Offer> offers) {
        tell("offers");
        if (keeps) {
            kept.addAll(offers);
            return;
        }
        for (Offer offer : offers) {
            double cpus = 0;
            for (Resource it : offer.getResourcesList()) {
                cpus += it.getName().equals("cpus") ? it.getScalar().getValue() : 0;
            }
            List<TaskInfo> tasks = new ArrayList<>();
            while (cpus >= CPUS && !toRun.isEmpty()) {
                String[] next = toRun.poll().split("=", 2);
                tasks.add(run(next[0], next[1], offer.getSlaveId()));
                cpus -= CPUS;
            }
            Filters soon = Filters.newBuilder().setRefuseSeconds(tasks.isEmpty() ? 1 : 0).build();
            driver.launchTasks(Collections.singletonList(offer.getId()), tasks, soon);
        }
    }

    @Override
    public void offerRescinded(SchedulerDriver driver, OfferID offer) {
        tell("rescinded " + offer.getValue());
    }

    @Override
    public void statusUpdate(SchedulerDriver driver, TaskStatus status) {
        last.put(status.getTaskId().getValue(), status);
        tell("update " + status.getTaskId().getValue() + " " + status.getState());
    }

    @Override
    public void frameworkMessage(SchedulerDriver driver, ExecutorID executor, SlaveID agent, byte[] data) {
        tell("message");
    }

    @Override
    public void disconnected(SchedulerDriver driver) {
        tell("disconnected");
    }

    @Override
    public void slaveLost(SchedulerDriver driver, SlaveID agent) {
        tell("slaveLost");
    }

    @Override
    public void executorLost(SchedulerDriver driver, ExecutorID executor, SlaveID agent, int status) {
        tell("executorLost");
    }

    @Override
    public void error(SchedulerDriver driver, String message) {
        tell("error " + message);
    }
}
