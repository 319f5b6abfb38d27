package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.mesos.v1.Protos.CommandInfo;
import org.apache.mesos.v1.Protos.FrameworkID;
import org.apache.mesos.v1.Protos.FrameworkInfo;
import org.apache.mesos.v1.Protos.Offer;
import org.apache.mesos.v1.Protos.Resource;
import org.apache.mesos.v1.Protos.TaskID;
import org.apache.mesos.v1.Protos.TaskInfo;
import org.apache.mesos.v1.Protos.TaskStatus;
import org.apache.mesos.v1.Protos.Value;
import org.apache.mesos.v1.scheduler.Mesos;
import org.apache.mesos.v1.scheduler.Protos.Call;
import org.apache.mesos.v1.scheduler.Protos.Event;
import org.apache.mesos.v1.scheduler.Scheduler;
import org.apache.mesos.v1.scheduler.V0Mesos;
import org.apache.mesos.v1.scheduler.V1Mesos;
import org.junit.jupiter.api.Test;

/** A scheduler of the v1 interface, which sees each subscription and each event. */
class V1MesosTest {
    /** Runs one task, and subscribes as often as it is connected. */
    private static final class OneTask implements Scheduler {
        final List<String> told = new CopyOnWriteArrayList<>();
        private volatile FrameworkInfo framework = FrameworkInfo.newBuilder().setUser(System.getProperty("user.name"))
                .setName("trial").setFailoverTimeout(600).setCheckpoint(true).build();
        private boolean launched;

        @Override
        public void connected(Mesos mesos) {
            told.add("connected");
            Call subscribe = call(Call.Type.SUBSCRIBE)
                    .setSubscribe(Call.Subscribe.newBuilder().setFrameworkInfo(framework)).build();
            mesos.send(subscribe);
            mesos.send(subscribe); // they repeat it until they know that they are subscribed
        }

        @Override
        public void disconnected(Mesos mesos) {
            told.add("disconnected");
        }

        @Override
        public void received(Mesos mesos, Event event) {
            switch (event.getType()) {
                case SUBSCRIBED:
                    framework = framework.toBuilder().setId(event.getSubscribed().getFrameworkId()).build();
                    told.add("subscribed");
                    break;
                case OFFERS:
                    event.getOffers().getOffersList().forEach(it -> answer(mesos, it));
                    break;
                case UPDATE:
                    updated(mesos, event.getUpdate().getStatus());
                    break;
                case ERROR:
                    told.add("error " + event.getError().getMessage());
                    break;
                default:
                    told.add(event.getType().name());
            }
        }

        private void answer(Mesos mesos, Offer offer) {
            if (launched) {
                mesos.send(call(Call.Type.DECLINE)
                        .setDecline(Call.Decline.newBuilder().addOfferIds(offer.getId())).build());
                return;
            }
            launched = true;
            TaskInfo task = TaskInfo.newBuilder().setName("long").setTaskId(TaskID.newBuilder().setValue("long"))
                    .setAgentId(offer.getAgentId()).setCommand(CommandInfo.newBuilder().setValue("sleep 1000"))
                    .addResources(scalar("cpus", 0.1)).addResources(scalar("mem", 32)).build();
            Offer.Operation launch = Offer.Operation.newBuilder().setType(Offer.Operation.Type.LAUNCH)
                    .setLaunch(Offer.Operation.Launch.newBuilder().addTaskInfos(task)).build();
            mesos.send(call(Call.Type.ACCEPT)
                    .setAccept(Call.Accept.newBuilder().addOfferIds(offer.getId()).addOperations(launch)).build());
        }

        private void updated(Mesos mesos, TaskStatus status) {
            if (status.hasUuid()) {
                mesos.send(call(Call.Type.ACKNOWLEDGE).setAcknowledge(Call.Acknowledge.newBuilder()
                        .setAgentId(status.getAgentId()).setTaskId(status.getTaskId()).setUuid(status.getUuid())).build());
            }
            told.add(status.getState().name());
        }

        Call.Builder call(Call.Type type) {
            Call.Builder call = Call.newBuilder().setType(type);
            return framework.hasId() ? call.setFrameworkId(framework.getId()) : call;
        }

        private static Resource scalar(String name, double value) {
            return Resource.newBuilder().setName(name).setType(Value.Type.SCALAR)
                    .setScalar(Value.Scalar.newBuilder().setValue(value)).build();
        }

        void await(String what, int times) {
            Eventually.is(times + " x " + what + "; was " + told, () -> Collections.frequency(told, what) >= times);
        }
    }

    @Test
    void aSchedulerSubscribesAgainAtTheNextLeader() throws Exception {
        try (Cluster cluster = new Cluster(3)) {
            OneTask it = new OneTask();
            Mesos mesos = new V1Mesos(it, cluster.address());
            it.await("TASK_RUNNING", 1);
            assertEquals(List.of("connected", "subscribed"), it.told.subList(0, 2));

            cluster.killLeader();
            it.await("subscribed", 2);
            mesos.reconnect();
            it.await("subscribed", 3);
            List<String> connections = new ArrayList<>(it.told);
            connections.retainAll(List.of("connected", "subscribed", "disconnected"));
            assertEquals(List.of("connected", "subscribed", "disconnected", "connected", "subscribed", "disconnected",
                    "connected", "subscribed"), connections);

            mesos.send(it.call(Call.Type.KILL)
                    .setKill(Call.Kill.newBuilder().setTaskId(TaskID.newBuilder().setValue("long"))).build());
            it.await("TASK_KILLED", 1);
            OneTask next = new OneTask();
            next.framework = it.framework;
            Mesos other = new V0Mesos(next, next.framework, cluster.address());
            it.await("error Framework failed over", 1);
            next.await("subscribed", 1);
            other.send(next.call(Call.Type.TEARDOWN).build());
            next.await("disconnected", 1);
        }
    }
}
