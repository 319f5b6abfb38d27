package tepui.mesos;

import java.net.URI;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.SlaveID;

/** What an agent tells a custom executor through its environment. */
public final class Environment {
    public final URI agent;
    public final String path;
    /** A header, or null. */
    public final String token;
    public final FrameworkID framework;
    public final ExecutorID executor;
    public final SlaveID agentId;
    /** How long an agent may be away, milliseconds; 0 for a framework without checkpoints, whose executors go with it. */
    public final long recoveryMs;
    /** How long the executor may take to end, milliseconds. */
    public final long graceMs;

    public Environment() {
        String pid = required("MESOS_SLAVE_PID"); // "slave(1)@HOST:PORT"
        int at = pid.indexOf('@');
        agent = URI.create((Settings.spokeTls() ? "https://" : "http://") + get("MESOS_AGENT_ENDPOINT", pid.substring(at + 1)));
        path = (at > 0 ? "/" + pid.substring(0, at) : "") + "/api/v1/executor";
        String secret = get("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", null);
        token = secret == null ? null : "Authorization: Bearer " + secret;
        framework = FrameworkID.newBuilder().setValue(required("MESOS_FRAMEWORK_ID")).build();
        executor = ExecutorID.newBuilder().setValue(required("MESOS_EXECUTOR_ID")).build();
        agentId = SlaveID.newBuilder().setValue(required("MESOS_SLAVE_ID")).build();
        boolean checkpoint = get("MESOS_CHECKPOINT", "0").equals("1");
        recoveryMs = checkpoint ? milliseconds(get("MESOS_RECOVERY_TIMEOUT", "15mins")) : 0;
        graceMs = milliseconds(get("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", "5secs"));
    }

    private static String get(String name, String otherwise) {
        String value = System.getenv(name);
        return value == null ? otherwise : value;
    }

    private static String required(String name) {
        String value = System.getenv(name);
        if (value == null) {
            throw new IllegalStateException(name + " is not set; this executor must be started by an agent");
        }
        return value;
    }

    /** Of a duration as Mesos writes it: "5secs", "15mins", "1.5hrs". */
    static long milliseconds(String duration) {
        String number = duration.replaceAll("[a-z]+$", "");
        double value = Double.parseDouble(number);
        switch (duration.substring(number.length())) {
            case "ns":
                return Math.round(value / 1e6);
            case "us":
                return Math.round(value / 1e3);
            case "ms":
                return Math.round(value);
            case "secs":
                return Math.round(value * TimeUnit.SECONDS.toMillis(1));
            case "mins":
                return Math.round(value * TimeUnit.MINUTES.toMillis(1));
            case "hrs":
                return Math.round(value * TimeUnit.HOURS.toMillis(1));
            case "days":
                return Math.round(value * TimeUnit.DAYS.toMillis(1));
            case "weeks":
                return Math.round(value * TimeUnit.DAYS.toMillis(7));
            default:
                throw new IllegalArgumentException(duration + " is not a valid duration; expected a value such as 5secs or 15mins");
        }
    }
}
