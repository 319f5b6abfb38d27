package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.Credential;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.SchedulerDriver;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** How masters are found, and whom they let in. */
class MastersTest {
    @Test
    void theLeaderIsFoundInZooKeeper(@TempDir Path folder) throws Exception {
        try (ZooKeeperServer zookeeper = new ZooKeeperServer()) {
            String path = "zk://" + zookeeper.address() + "/mesos";
            Path file = Files.write(folder.resolve("master"), Collections.singletonList(path));
            try (Cluster cluster = new Cluster(3, "--zk=" + path)) {
                Recorder it = new Recorder();
                SchedulerDriver driver = new MesosSchedulerDriver(it, Recorder.framework().build(), "file://" + file);
                driver.start();
                it.awaitTold("registered");
                driver.stop();
            }
        }
    }

    @Test
    void accountsAreThoseOfTheFramework(@TempDir Path folder) throws Exception {
        Path accounts = Files.write(folder.resolve("accounts"), Collections.singletonList(
                "{\"credentials\": [{\"principal\": \"ops\", \"secret\": \"s3:cret\"}]}"));
        try (Cluster cluster = new Cluster(1, "--authenticate_http_frameworks", "--credentials=" + accounts)) {
            FrameworkInfo framework = Recorder.framework().setPrincipal("ops").build();
            Recorder known = new Recorder(), wrong = new Recorder(), nobody = new Recorder();
            SchedulerDriver driver = new MesosSchedulerDriver(known, framework, cluster.address(), credential("s3:cret"));
            driver.start();
            known.awaitTold("registered");
            driver.stop();
            new MesosSchedulerDriver(wrong, framework, cluster.address(), credential("guess")).start();
            wrong.awaitTold("error");
            new MesosSchedulerDriver(nobody, framework, cluster.address()).start();
            nobody.awaitTold("error");
            assertFalse((wrong.told + "" + nobody.told).contains("registered"));
        }
    }

    /** The secret is a string in new jars and bytes in old ones. */
    private static Credential credential(String secret) throws Exception {
        byte[] bytes = new Writer().add(1, "ops").add(2, secret).bytes();
        return Credential.parseFrom(bytes);
    }
}
