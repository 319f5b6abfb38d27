package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.io.TempDir;

/** PySpark as it is on PyPI, which TEPUI_SPARK has unpacked beside a Python with py4j. */
@EnabledIfEnvironmentVariable(named = "TEPUI_SPARK", matches = ".+")
class SparkTest {
    private static final String PROGRAM = """
            from pyspark.sql import SparkSession
            spark = SparkSession.builder.appName('trial').getOrCreate()
            print('SUM', spark.sparkContext.parallelize(range(1000), 8).map(lambda it: it * 2).sum())
            spark.stop()
            """;

    @Test
    void aProgramRunsOnAgents(@TempDir Path folder) throws Exception {
        Path spark = Paths.get(System.getenv("TEPUI_SPARK")), unpacked = spark.resolve("pyspark-3.5.3");
        Path program = Files.writeString(folder.resolve("sum.py"), PROGRAM);
        Path said = folder.resolve("said"), log = folder.resolve("log");
        String jar = Paths.get("../driver/target/tepui-mesos-driver.jar").toRealPath().toString();
        String home = unpacked.resolve("deps").toString();
        // Spark 3.5, the last that runs on Mesos, needs Java 17 or earlier.
        String javaHome = System.getenv("TEPUI_SPARK_JAVA_HOME");
        try (Cluster cluster = new Cluster(1)) {
            ProcessBuilder submit = new ProcessBuilder(home + "/bin/spark-submit",
                    "--master", "mesos://" + cluster.address(),
                    "--conf", "spark.mesos.executor.home=" + home,
                    "--conf", "spark.executorEnv.PYTHONPATH=" + unpacked,
                    "--conf", "spark.executorEnv.JAVA_HOME=" + javaHome,
                    "--conf", "spark.executor.memory=512m",
                    "--conf", "spark.cores.max=2",
                    "--conf", "spark.ui.enabled=false",
                    program.toString());
            submit.environment().put("JAVA_TOOL_OPTIONS", "-javaagent:" + jar);
            submit.environment().put("JAVA_HOME", javaHome);
            submit.environment().put("SPARK_HOME", home);
            submit.environment().put("SPARK_LOCAL_IP", "127.0.0.1");
            submit.environment().put("PYTHONPATH", unpacked.toString());
            submit.environment().put("PYSPARK_PYTHON", spark.resolve("bin/python").toString());
            Process run = submit.redirectOutput(said.toFile()).redirectError(log.toFile()).start();
            try {
                assertTrue(run.waitFor(5, TimeUnit.MINUTES), () -> read(log));
                assertEquals(0, run.exitValue(), () -> read(log));
                assertTrue(read(said).contains("SUM 999000"), () -> read(said) + read(log));
            } finally {
                run.descendants().forEach(ProcessHandle::destroyForcibly);
                run.destroyForcibly();
            }
        }
    }

    private static String read(Path file) {
        try {
            return new String(Files.readAllBytes(file));
        } catch (java.io.IOException e) {
            return e.toString();
        }
    }
}
