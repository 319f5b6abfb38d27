package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.List;
import java.util.jar.JarFile;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

/** One jar is for all frameworks. */
class DriverJarTest {
    /** Spark has it in org.apache.mesos.protobuf, Flink in org.apache.flink.mesos.shaded.com.google.protobuf. */
    @Test
    void noClassKnowsWhereProtobufIs() throws Exception {
        try (JarFile jar = new JarFile("../driver/target/tepui-mesos-driver.jar")) {
            List<String> naming = Collections.list(jar.entries()).stream().filter(it -> {
                try {
                    byte[] bytes = jar.getInputStream(it).readAllBytes();
                    return new String(bytes, StandardCharsets.ISO_8859_1).contains("com/google/protobuf");
                } catch (java.io.IOException e) {
                    throw new java.io.UncheckedIOException(e);
                }
            }).map(Object::toString).collect(Collectors.toList());
            assertEquals(List.of(), naming);
        }
    }
}
