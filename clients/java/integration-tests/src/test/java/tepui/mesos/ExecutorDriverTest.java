package tepui.mesos;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.protobuf.ByteString;
import com.google.protobuf.util.JsonFormat;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.v1.executor.Protos.Call;
import org.apache.mesos.v1.executor.Protos.Event;
import org.junit.jupiter.api.Test;

/** A custom executor and an agent of Mesos, whose side is played from a recorded exchange. */
class ExecutorDriverTest {
    private static final Path RECORDED = Paths.get("../../../tests/golden/streams-custom-executor.jsonl");
    private static final int PATIENCE_S = 60;

    /** What the executor said; its subscription is in {@code stream}. */
    private final BlockingQueue<Call> calls = new LinkedBlockingQueue<>();
    private final BlockingQueue<OutputStream> stream = new LinkedBlockingQueue<>();

    @Test
    void doesWhatTheRecordedOneDid() throws Exception {
        HttpServer agent = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        agent.setExecutor(Executors.newCachedThreadPool());
        agent.createContext("/slave(1)/api/v1/executor", this::answer);
        agent.start();
        Process executor = null;
        try {
            List<String> lines = Files.readAllLines(RECORDED);
            executor = launch(object(lines.get(0)), "127.0.0.1:" + agent.getAddress().getPort());
            OutputStream events = stream.poll(PATIENCE_S, TimeUnit.SECONDS);
            assertNotNull(events, "the executor subscribes");
            Map<String, ByteString> recorded = new HashMap<>(); // their uuids and ours
            for (String line : lines) {
                JsonObject step = object(line);
                if (step.has("event")) {
                    send(events, event(step.get("event").getAsString(), recorded));
                } else if (step.has("call")) {
                    compare(call(step.get("call")), calls.poll(PATIENCE_S, TimeUnit.SECONDS), recorded);
                }
            }
            assertTrue(executor.waitFor(PATIENCE_S, TimeUnit.SECONDS), "the executor ends");
            assertEquals(0, executor.exitValue());
        } finally {
            if (executor != null) {
                executor.destroyForcibly();
            }
            agent.stop(0);
        }
    }

    private static JsonObject object(String line) {
        return new JsonParser().parse(line).getAsJsonObject();
    }

    private static Process launch(JsonObject first, String endpoint) throws IOException {
        ProcessBuilder java = new ProcessBuilder(Paths.get(System.getProperty("java.home"), "bin", "java").toString(),
                "-cp", System.getProperty("java.class.path"), TrialExecutor.class.getName()).inheritIO();
        for (Map.Entry<String, JsonElement> variable : first.getAsJsonObject("env").entrySet()) {
            if (variable.getKey().startsWith("MESOS_")) {
                java.environment().put(variable.getKey(), variable.getValue().getAsString());
            }
        }
        java.environment().put("MESOS_AGENT_ENDPOINT", endpoint);
        java.environment().put("MESOS_SLAVE_PID", "slave(1)@" + endpoint);
        return java.start();
    }

    private void answer(HttpExchange exchange) throws IOException {
        Call call = Call.parseFrom(exchange.getRequestBody());
        if (call.getType() == Call.Type.SUBSCRIBE) {
            exchange.sendResponseHeaders(200, 0);
            stream.add(exchange.getResponseBody());
        } else {
            calls.add(call);
            exchange.sendResponseHeaders(202, -1);
            exchange.close();
        }
    }

    private static Event event(String json, Map<String, ByteString> uuids) throws IOException {
        Event.Builder event = Event.newBuilder();
        JsonFormat.parser().merge(json, event);
        if (event.hasAcknowledged()) {
            event.getAcknowledgedBuilder().setUuid(uuids.get(event.getAcknowledged().getUuid().toString(StandardCharsets.ISO_8859_1)));
        }
        return event.build();
    }

    private static Call call(JsonElement json) throws IOException {
        Call.Builder call = Call.newBuilder();
        JsonFormat.parser().merge(json.toString(), call);
        return call.build();
    }

    private static void send(OutputStream to, Event event) throws IOException {
        byte[] record = event.toByteArray();
        to.write((record.length + "\n").getBytes(StandardCharsets.US_ASCII));
        to.write(record);
        to.flush();
    }

    /** The same call but for times, texts and the ids of updates. */
    private static void compare(Call recorded, Call said, Map<String, ByteString> uuids) {
        assertNotNull(said, "the executor says " + recorded);
        assertEquals(recorded.getType(), said.getType());
        assertEquals(recorded.getExecutorId(), said.getExecutorId());
        assertEquals(recorded.getFrameworkId(), said.getFrameworkId());
        assertEquals(recorded.getMessage(), said.getMessage());
        assertEquals(recorded.getUpdate().getStatus().getTaskId(), said.getUpdate().getStatus().getTaskId());
        assertEquals(recorded.getUpdate().getStatus().getState(), said.getUpdate().getStatus().getState());
        assertEquals(recorded.getUpdate().getStatus().getSource(), said.getUpdate().getStatus().getSource());
        if (recorded.hasUpdate()) {
            assertEquals(16, said.getUpdate().getStatus().getUuid().size());
            uuids.put(recorded.getUpdate().getStatus().getUuid().toString(StandardCharsets.ISO_8859_1),
                    said.getUpdate().getStatus().getUuid());
        }
    }
}
