package tepui.mesos;

import java.io.IOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.logging.Logger;

/**
 * Whom to ask, from what the framework calls its master: {@code host:port,host:port} (each may begin with
 * http:// or https://; {@link Settings#speaksTls} counts for the others), {@code zk://[user:password@]host:port,.../path},
 * or {@code file:///path} of a file that holds one of these. A master that leads names all the others, so one address
 * is enough to find the next leader. For one thread.
 */
public final class Masters {
    private static final Logger LOG = Logger.getLogger(Masters.class.getName());
    private static final int PORT = 5050;

    private final Election election; // or null
    private final Set<URI> named = new LinkedHashSet<>();
    private final Set<URI> learned = new LinkedHashSet<>();
    /** Not asked yet in this round. */
    private final ArrayDeque<URI> round = new ArrayDeque<>();
    private URI dead;

    public Masters(String master) throws IOException {
        String m = (Settings.master() == null ? master : Settings.master()).trim();
        if (m.startsWith("file://")) {
            m = new String(Files.readAllBytes(Paths.get(URI.create(m))), StandardCharsets.UTF_8).trim();
        }
        if (m.equals("local")) { // the default of Chronos
            throw new IOException("an in-process master is not supported; start one with \"tepui local\" and use 127.0.0.1:5050");
        }
        election = Election.of(m);
        if (election == null) {
            for (String one : m.split(",")) {
                named.add(address(one.trim()));
            }
        }
        if (Settings.speaksTls()) {
            Tls.sockets(); // files that are no good are known now, and not by a connection that never comes
        }
    }

    /** All whose addresses are known; not those of ZooKeeper. */
    List<URI> known() {
        Set<URI> all = new LinkedHashSet<>(named);
        all.addAll(learned);
        return new ArrayList<>(all);
    }

    /** Whether everybody who is known was asked: time for a pause. */
    public boolean allAsked() {
        return round.isEmpty();
    }

    /** The master to ask now. */
    public URI next() throws IOException {
        if (round.isEmpty()) {
            Set<URI> all = new LinkedHashSet<>(named);
            if (election != null) {
                try {
                    all.add(election.leader());
                } catch (IOException e) {
                    if (learned.isEmpty()) {
                        throw e;
                    }
                    LOG.fine("cannot get the leader from ZooKeeper: " + e);
                }
            }
            all.addAll(learned);
            round.addAll(all);
        }
        return round.poll();
    }

    /** Where this master leads, it says who the others are: {@code host:port,...}, or null for a master of Mesos. */
    public void learn(URI from, String masters) throws IOException {
        dead = null;
        round.clear();
        if (masters != null && !masters.isEmpty()) {
            learned.clear();
            for (String one : masters.split(",")) {
                learned.add(address(from.getScheme() + "://" + one.trim()));
            }
        }
        // Whom to ask when the connection ends: it may have been the connection alone.
        round.add(from);
        round.addAll(named);
        round.addAll(learned);
    }

    /** A master that doesn't lead said who does: {@code //host:port/path} or a whole URL. */
    public void redirected(URI by, String location) throws IOException {
        if (location != null) {
            URI leader = address(by.resolve(location).toString());
            if (!leader.equals(dead)) {
                round.addFirst(leader);
            }
        }
    }

    /** Nobody listens there. */
    public void unreachable(URI master) {
        dead = master;
    }

    /** A header by which the others do not send us back to a leader that is dead; or null. */
    public String notThere() {
        return dead == null ? null : "tepui-not: " + dead.getRawAuthority();
    }

    static URI address(String s) throws IOException {
        URI u;
        try {
            u = URI.create(s.contains("://") ? s : (Settings.speaksTls() ? "https://" : "http://") + s);
        } catch (IllegalArgumentException e) {
            throw new IOException("\"" + s + "\" is not a valid master address; expected HOST:PORT", e);
        }
        if (u.getHost() == null || !u.getScheme().matches("https?")) {
            throw new IOException("\"" + s + "\" is not a valid master address; expected HOST:PORT");
        }
        return URI.create(u.getScheme() + "://" + u.getHost() + ":" + (u.getPort() < 0 ? PORT : u.getPort()));
    }
}
