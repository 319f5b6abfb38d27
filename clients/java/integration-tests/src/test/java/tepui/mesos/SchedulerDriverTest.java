package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.Collections;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.OfferID;
import org.apache.mesos.Protos.Request;
import org.apache.mesos.Protos.SlaveID;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.SchedulerDriver;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** Every method of the driver and what becomes of it, on one master. */
class SchedulerDriverTest {
    private static Cluster cluster;

    @BeforeAll
    static void start() throws Exception {
        cluster = new Cluster(1);
    }

    @AfterAll
    static void end() throws Exception {
        cluster.close();
    }

    private static TaskStatus known(String task, String agent) {
        TaskStatus.Builder status = TaskStatus.newBuilder().setTaskId(Recorder.task(task)).setState(TaskState.TASK_LOST);
        return agent == null ? status.build() : status.setSlaveId(SlaveID.newBuilder().setValue(agent)).build();
    }

    private static Filters soon() {
        return Filters.newBuilder().setRefuseSeconds(0).build();
    }

    @Test
    void tasksRunAndAreKilledAndReconciled() {
        Recorder it = new Recorder();
        it.toRun.addAll(Arrays.asList("good=sleep 0.1", "bad=exit 3", "long=sleep 1000"));
        SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), cluster.address());
        assertEquals(Status.DRIVER_NOT_STARTED, driver.join());
        assertEquals(Status.DRIVER_RUNNING, driver.start());
        it.await("good", TaskState.TASK_FINISHED);
        it.await("bad", TaskState.TASK_FAILED);
        it.await("long", TaskState.TASK_RUNNING);
        assertTrue(it.told.get(0).startsWith("registered"), it.told.toString());

        // Marathon asks so whether anybody is there, and needs exactly these answers.
        it.last.clear();
        driver.reconcileTasks(Arrays.asList(known("long", null), known("nobody", "nowhere")));
        it.await("long", TaskState.TASK_RUNNING);
        it.await("nobody", TaskState.TASK_LOST);
        TaskStatus nobody = it.last.get("nobody");
        assertEquals(TaskStatus.Source.SOURCE_MASTER, nobody.getSource());
        assertEquals(TaskStatus.Reason.REASON_RECONCILIATION, nobody.getReason());
        assertEquals("nowhere", nobody.getSlaveId().getValue());
        it.last.clear();
        driver.reconcileTasks(Collections.emptyList());
        it.await("long", TaskState.TASK_RUNNING);

        driver.requestResources(Collections.singletonList(Request.newBuilder().addResources(Recorder.scalar("cpus", 1)).build()));
        driver.sendFrameworkMessage(ExecutorID.newBuilder().setValue("long").build(), it.last.get("long").getSlaveId(), new byte[] {1});
        driver.killTask(Recorder.task("long"));
        it.await("long", TaskState.TASK_KILLED);
        assertThrows(IllegalStateException.class, () -> driver.acknowledgeStatusUpdate(known("long", null)));
        assertEquals(1, it.threads.size(), "callbacks come on one thread");
        assertEquals(Status.DRIVER_STOPPED, driver.stop());
        assertEquals(Status.DRIVER_STOPPED, driver.join());
        assertEquals(Status.DRIVER_STOPPED, driver.killTask(Recorder.task("long")));
        assertFalse(it.told.stream().anyMatch(told -> told.startsWith("error") || told.startsWith("disconnected")), it.told.toString());
    }

    @Test
    void offersAreAnsweredInEveryWay() {
        Recorder it = new Recorder();
        it.keeps = true;
        SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), cluster.address(), true);
        driver.start();
        Offer offer = next(it);
        driver.declineOffer(offer.getId(), soon());
        offer = next(it);
        driver.acceptOffers(Collections.singletonList(offer.getId()), Collections.emptyList(), soon());
        offer = next(it);
        driver.launchTasks(offer.getId(), Collections.singletonList(Recorder.run("one", "true", offer.getSlaveId())), soon());
        it.await("one", TaskState.TASK_FINISHED);
        driver.launchTasks(offer.getId(), Collections.singletonList(Recorder.run("late", "true", offer.getSlaveId())));
        it.await("late", TaskState.TASK_LOST);
        assertEquals(TaskStatus.Reason.REASON_INVALID_OFFERS, it.last.get("late").getReason());

        driver.suppressOffers();
        offer = next(it);
        driver.declineOffer(offer.getId());
        driver.reviveOffers();
        next(it);
        driver.stop();
    }

    private static Offer next(Recorder it) {
        Eventually.is("an offer comes", () -> !it.kept.isEmpty());
        return it.kept.poll();
    }

    @Test
    void anotherDriverTakesOverAndTasksStay() {
        Recorder first = new Recorder();
        first.toRun.add("survivor=sleep 1000");
        SchedulerDriver a = new MesosSchedulerDriver(first, Recorder.framework().build(), cluster.address());
        a.start();
        first.await("survivor", TaskState.TASK_RUNNING);
        assertEquals(Status.DRIVER_STOPPED, a.stop(true));

        Recorder second = new Recorder();
        Recorder acknowledging = new Recorder() {
            @Override
            public void statusUpdate(SchedulerDriver driver, TaskStatus status) {
                super.statusUpdate(driver, status);
                driver.acknowledgeStatusUpdate(status);
            }
        };
        SchedulerDriver b = new MesosSchedulerDriver(acknowledging, Recorder.framework().setId(first.id).build(), cluster.address(), false);
        b.start();
        acknowledging.awaitTold("registered " + first.id.getValue());
        acknowledging.toRun.add("another=true");
        acknowledging.await("another", TaskState.TASK_FINISHED);

        SchedulerDriver c = new MesosSchedulerDriver(second, Recorder.framework().setId(first.id).build(), cluster.address());
        c.start();
        second.awaitTold("registered");
        acknowledging.awaitTold("error");
        assertEquals(Status.DRIVER_ABORTED, b.join());
        assertEquals(Status.DRIVER_ABORTED, b.stop());
        c.reconcileTasks(Collections.singletonList(known("survivor", null)));
        second.await("survivor", TaskState.TASK_RUNNING);
        assertEquals(Status.DRIVER_STOPPED, c.stop());

        Recorder late = new Recorder();
        SchedulerDriver d = new MesosSchedulerDriver(late, Recorder.framework().setId(first.id).build(), cluster.address());
        d.start();
        late.awaitTold("error"); // the framework has ended
        assertEquals(Status.DRIVER_ABORTED, d.join());
    }

    @Test
    void anAbortedDriverLeavesItsTasksAlone() {
        Recorder it = new Recorder() {
            @Override
            public void offerRescinded(SchedulerDriver driver, OfferID offer) { }

            @Override
            public void statusUpdate(SchedulerDriver driver, TaskStatus status) {
                super.statusUpdate(driver, status);
                if (status.getState() == TaskState.TASK_RUNNING) {
                    throw new IllegalStateException("a mistake of the framework");
                }
            }
        };
        it.toRun.add("stays=sleep 1000");
        // A framework without a failover timeout ends with its connection.
        SchedulerDriver a = new MesosSchedulerDriver(it, Recorder.framework().setFailoverTimeout(0).build(), cluster.address());
        a.start();
        assertEquals(Status.DRIVER_ABORTED, a.join());

        Recorder next = new Recorder();
        SchedulerDriver b = new MesosSchedulerDriver(next, Recorder.framework().setId(it.id).build(), cluster.address());
        b.start();
        b.reconcileTasks(Collections.emptyList());
        next.awaitTold("registered " + it.id.getValue());
        b.reconcileTasks(Collections.singletonList(known("stays", null)));
        next.await("stays", TaskState.TASK_RUNNING);
        b.stop();
    }

    @Test
    void aMasterThatCannotBeIsAnError() {
        Recorder it = new Recorder();
        SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), "no master");
        assertEquals(Status.DRIVER_ABORTED, driver.run());
        assertTrue(it.told.get(0).contains("expected HOST:PORT"), it.told.toString());

        Recorder alone = new Recorder(); // Marathon and Chronos may be told so
        assertEquals(Status.DRIVER_ABORTED, new MesosSchedulerDriver(alone, Recorder.framework().build(), "local").run());
        assertTrue(alone.told.get(0).contains("tepui local"), alone.told.toString());
    }
}
