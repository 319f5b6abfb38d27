package tepui.mesos;

import java.io.IOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The masters in ZooKeeper: {@code zk://[user:password@]host:port,host:port/path}. The lowest sequence number leads. */
final class Election {
    private static final Pattern ADDRESS = Pattern.compile("zk://(?:([^@/]+)@)?([^/]+)(/.*?)/?");
    private static final Pattern PID = Pattern.compile("\"pid\"\\s*:\\s*\"[^\"@]*@([^\"]+)\"");
    private static final int SESSION_MS = 10_000;

    private final String servers, path;
    private final byte[] user; // or null

    private Election(Matcher address) {
        user = address.group(1) == null ? null : address.group(1).getBytes(StandardCharsets.UTF_8);
        servers = address.group(2);
        path = address.group(3);
    }

    /** Null if the masters are named otherwise. */
    static Election of(String master) {
        Matcher address = ADDRESS.matcher(master);
        return address.matches() ? new Election(address) : null;
    }

    /** The master that leads now. */
    URI leader() throws IOException {
        try (ZooKeeper zk = new ZooKeeper(servers, SESSION_MS, user == null ? null : "digest", user, 0)) {
            String first = null;
            for (String name : zk.children(path)) {
                if (name.startsWith("json.info_") && (first == null || name.compareTo(first) < 0)) {
                    first = name;
                }
            }
            ZooKeeper.Node node = first == null ? null : zk.get(path + "/" + first);
            Matcher pid = PID.matcher(node == null ? "" : new String(node.data, StandardCharsets.UTF_8));
            if (!pid.find()) {
                throw new IOException("no leading master at zk://" + servers + path);
            }
            return Masters.address(pid.group(1));
        }
    }
}
