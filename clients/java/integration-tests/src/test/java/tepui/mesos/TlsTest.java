package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.security.KeyStore;
import java.util.Base64;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.SchedulerDriver;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Masters that speak TLS alone and ask for certificates, by which they know who somebody is. */
class TlsTest {
    private static final String[] FILES = {"ca", "cert", "key"};

    @AfterEach
    void forget() {
        for (String file : FILES) {
            System.clearProperty("tepui.tls_" + file + "_file");
        }
    }

    @Test
    void aFrameworkShowsItsCertificate(@TempDir Path folder) throws Exception {
        certify(folder);
        String[] flags = new String[FILES.length + 1];
        flags[FILES.length] = "--tls_client_certs=required";
        for (int i = 0; i < FILES.length; i++) {
            String setting = "tls_" + FILES[i] + "_file", file = folder.resolve(FILES[i]).toString();
            System.setProperty("tepui." + setting, file);
            flags[i] = "--" + setting + "=" + file;
        }
        try (Cluster cluster = new Cluster(3, flags)) {
            Recorder it = new Recorder();
            FrameworkInfo framework = Recorder.framework().setPrincipal("ops").build();
            SchedulerDriver driver = new MesosSchedulerDriver(it, framework, cluster.address());
            driver.start();
            it.toRun.add("before=true");
            it.await("before", TaskState.TASK_FINISHED);
            cluster.killLeader();
            it.awaitTold("reregistered");
            it.toRun.add("after=true");
            it.await("after", TaskState.TASK_FINISHED);
            driver.stop();
        }
    }

    @Test
    void aFileThatIsNotThereIsAnError() {
        System.setProperty("tepui.tls_ca_file", "/nowhere/ca.pem");
        Recorder it = new Recorder();
        assertEquals(Status.DRIVER_ABORTED, new MesosSchedulerDriver(it, Recorder.framework().build(), "127.0.0.1:1").run());
        assertTrue(it.told.get(0).contains("tepui.tls_ca_file cannot be read"), it.told.toString());
    }

    /** One certificate, which nobody else has signed, for everybody. */
    private static void certify(Path folder) throws Exception {
        Path store = folder.resolve("store");
        int status = new ProcessBuilder(Paths.get(System.getProperty("java.home"), "bin", "keytool").toString(),
                "-genkeypair", "-alias", "own", "-keyalg", "RSA", "-dname", "CN=ops", "-ext", "san=ip:127.0.0.1",
                "-storetype", "PKCS12", "-keystore", store.toString(), "-storepass", "secret").inheritIO().start().waitFor();
        assertEquals(0, status);
        KeyStore all = KeyStore.getInstance("PKCS12");
        char[] password = "secret".toCharArray();
        try (InputStream in = Files.newInputStream(store)) {
            all.load(in, password);
        }
        write(folder.resolve("ca"), "CERTIFICATE", all.getCertificate("own").getEncoded());
        write(folder.resolve("cert"), "CERTIFICATE", all.getCertificate("own").getEncoded());
        write(folder.resolve("key"), "PRIVATE KEY", all.getKey("own", password).getEncoded());
    }

    private static void write(Path file, String what, byte[] content) throws Exception {
        String text = Base64.getMimeEncoder(64, new byte[] {'\n'}).encodeToString(content);
        Files.write(file, ("-----BEGIN " + what + "-----\n" + text + "\n-----END " + what + "-----\n")
                .getBytes(StandardCharsets.US_ASCII));
    }
}
