package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.Collections;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.SchedulerDriver;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A framework on three masters, of which the leading one dies. */
class LeaderChangeTest {
    @AfterEach
    void forget() {
        System.clearProperty("tepui.quiet");
    }

    @Test
    void whatIsOverSoonIsNotTold() throws Exception {
        System.setProperty("tepui.quiet", "60");
        try (Cluster cluster = new Cluster(3)) {
            Recorder it = new Recorder();
            it.toRun.addAll(Arrays.asList("long=sleep 1000", "other=sleep 1000"));
            SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), cluster.address());
            driver.start();
            it.await("long", TaskState.TASK_RUNNING);
            it.await("other", TaskState.TASK_RUNNING);
            it.keeps = true;
            Eventually.is("an offer is open", () -> !it.kept.isEmpty());
            Offer open = it.kept.peek();
            it.keeps = false;

            cluster.startMaster(cluster.killLeader());
            driver.killTask(Recorder.task("long")); // waits for the next leader
            it.awaitTold("reregistered");
            it.await("long", TaskState.TASK_KILLED);
            assertFalse(it.told.contains("disconnected"), it.told.toString());
            assertTrue(it.told.contains("rescinded " + open.getId().getValue()), it.told.toString());

            cluster.restartAgent();
            it.toRun.add("after=true");
            it.await("after", TaskState.TASK_FINISHED);
            driver.killTask(Recorder.task("other"));
            it.await("other", TaskState.TASK_KILLED);
            driver.stop();
        }
    }

    @Test
    void aMasterThatHangsIsLeft() throws Exception {
        System.setProperty("tepui.quiet", "60");
        try (Cluster cluster = new Cluster(3)) {
            Recorder it = new Recorder();
            it.toRun.add("long=sleep 1000");
            SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), cluster.address());
            driver.start();
            it.await("long", TaskState.TASK_RUNNING);

            cluster.pauseLeader();
            long began = System.nanoTime();
            driver.killTask(Recorder.task("long"));
            it.await("long", TaskState.TASK_KILLED);
            long seconds = TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - began);
            assertTrue(seconds < 30, "after " + seconds + " s; missed heartbeats tell after 46");
            driver.stop();
        }
    }

    @Test
    void withoutAQuietTimeItIsAsWithLibmesos() throws Exception {
        System.setProperty("tepui.quiet", "0");
        try (Cluster cluster = new Cluster(3)) {
            Recorder it = new Recorder();
            it.keeps = true;
            SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), cluster.address());
            driver.start();
            Eventually.is("an offer is open", () -> !it.kept.isEmpty());
            Offer open = it.kept.peek();
            it.keeps = false;

            cluster.killLeader();
            it.awaitTold("disconnected");
            driver.launchTasks(open.getId(), Collections.singletonList(Recorder.run("lost", "true", open.getSlaveId())));
            it.await("lost", TaskState.TASK_LOST);
            it.awaitTold("reregistered");
            it.toRun.add("after=true");
            it.await("after", TaskState.TASK_FINISHED);
            driver.stop();
        }
    }
}
