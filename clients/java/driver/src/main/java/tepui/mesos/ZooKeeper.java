package tepui.mesos;

import java.io.BufferedInputStream;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;

/**
 * A ZooKeeper session: finds the leading master, keeps Mesos' "state" variables.
 * It speaks the protocol itself, so that no version of ZooKeeper's classes is needed or disturbed.
 */
public final class ZooKeeper implements Closeable {
    private static final int NO_NODE = -101, BAD_VERSION = -103, NODE_EXISTS = -110;
    /** An answer is a znode, which has 1 MB by default, or a list of names. */
    private static final int MOST = 64 << 20;

    /** What a znode holds, and the version that a change of it must name. */
    public static final class Node {
        public final byte[] data;
        public final int version;

        Node(byte[] data, int version) {
            this.data = data;
            this.version = version;
        }
    }

    private interface Arguments {
        void write(DataOutputStream out) throws IOException;
    }

    private final Socket socket;
    private final DataInputStream in;
    private final boolean authorised;
    private int xid;
    private long seen; // the newest transaction

    /**
     * Servers are "host:port,host:port"; scheme and credentials (of addauth) may be null. A server that has not heard
     * of the transaction {@code seen} yet is not asked; 0 is for any.
     */
    public ZooKeeper(String servers, int timeoutMs, String scheme, byte[] credentials, long seen) throws IOException {
        List<String> all = new ArrayList<>(Arrays.asList(servers.split(",")));
        Collections.shuffle(all);
        Socket s = null;
        DataInputStream i = null;
        IOException last = new IOException("no ZooKeeper server is configured");
        for (String server : all) {
            int colon = server.lastIndexOf(':');
            s = new Socket();
            try {
                String host = colon < 0 ? server : server.substring(0, colon);
                s.connect(new InetSocketAddress(host, colon < 0 ? 2181 : Integer.parseInt(server.substring(colon + 1))), timeoutMs);
                s.setSoTimeout(timeoutMs);
                s.setTcpNoDelay(true);
                i = new DataInputStream(new BufferedInputStream(s.getInputStream()));
                send(s, out -> {
                    out.writeInt(0); // protocol version
                    out.writeLong(seen);
                    out.writeInt(timeoutMs);
                    out.writeLong(0); // no session yet
                    buffer(out, new byte[16]);
                });
                i.skipBytes(i.readInt()); // a server that has no quorum closes the connection instead
                last = null;
                break;
            } catch (IOException e) {
                s.close();
                last = new IOException("ZooKeeper at " + server + ": " + e, e);
            }
        }
        if (last != null) {
            throw last;
        }
        socket = s;
        in = i;
        this.seen = seen;
        authorised = scheme != null;
        if (authorised) {
            send(s, out -> {
                out.writeInt(-4);
                out.writeInt(100);
                out.writeInt(0);
                buffer(out, scheme.getBytes(StandardCharsets.UTF_8));
                buffer(out, credentials);
            });
            check(answer(new DataInputStream[1]), "addauth " + scheme);
        }
    }

    /** The names below a znode; none if it doesn't exist. */
    public List<String> children(String path) throws IOException {
        DataInputStream[] answer = new DataInputStream[1];
        int error = call(8, answer, out -> {
            string(out, path);
            out.writeBoolean(false); // no watch
        });
        List<String> names = new ArrayList<>();
        if (error != NO_NODE) {
            check(error, path);
            for (int n = answer[0].readInt(); n > 0; n--) {
                names.add(new String(buffer(answer[0]), StandardCharsets.UTF_8));
            }
        }
        return names;
    }

    /** A znode, null if it doesn't exist. */
    public Node get(String path) throws IOException {
        DataInputStream[] answer = new DataInputStream[1];
        int error = call(4, answer, out -> {
            string(out, path);
            out.writeBoolean(false);
        });
        if (error == NO_NODE) {
            return null;
        }
        check(error, path);
        byte[] data = buffer(answer[0]);
        answer[0].skipBytes(4 * 8); // two transactions, two times
        return new Node(data, answer[0].readInt());
    }

    /** Creates a znode and what is missing above it; false if it exists. */
    public boolean create(String path, byte[] data) throws IOException {
        int error = call(1, new DataInputStream[1], out -> {
            string(out, path);
            buffer(out, data);
            if (authorised) { // anyone may read, the creator may do everything
                out.writeInt(2);
                acl(out, 1, "world", "anyone");
                acl(out, 31, "auth", "");
            } else {
                out.writeInt(1);
                acl(out, 31, "world", "anyone");
            }
            out.writeInt(0); // a lasting node
        });
        int slash = path.lastIndexOf('/');
        if (error == NO_NODE && slash > 0) {
            create(path.substring(0, slash), new byte[0]);
            return create(path, data);
        }
        return error != NODE_EXISTS && check(error, path);
    }

    /** Overwrites a znode; false if it has another version by now. */
    public boolean set(String path, byte[] data, int version) throws IOException {
        int error = call(5, new DataInputStream[1], out -> {
            string(out, path);
            buffer(out, data);
            out.writeInt(version);
        });
        return error != BAD_VERSION && error != NO_NODE && check(error, path);
    }

    /** Removes a znode; false if it has another version by now. */
    public boolean delete(String path, int version) throws IOException {
        int error = call(2, new DataInputStream[1], out -> {
            string(out, path);
            out.writeInt(version);
        });
        return error != BAD_VERSION && error != NO_NODE && check(error, path);
    }

    /** The newest transaction that an answer told of. */
    public long seen() {
        return seen;
    }

    /** Ends the session. */
    @Override
    public void close() {
        try (Socket s = socket) {
            call(-11, new DataInputStream[1], out -> { });
        } catch (IOException e) {
            // the server ends it after its timeout
        }
    }

    private static boolean check(int error, String what) throws IOException {
        if (error != 0) {
            throw new IOException("ZooKeeper returned error " + error + " for " + what);
        }
        return true;
    }

    private int call(int type, DataInputStream[] answer, Arguments arguments) throws IOException {
        int id = ++xid;
        try {
            send(socket, out -> {
                out.writeInt(id);
                out.writeInt(type);
                arguments.write(out);
            });
            return answer(answer);
        } catch (IOException e) {
            socket.close(); // an answer that comes late would be taken for that of the next call
            throw e;
        }
    }

    private int answer(DataInputStream[] answer) throws IOException {
        int length = in.readInt();
        if (length < 16 || length > MOST) {
            throw new IOException("invalid ZooKeeper packet length: " + length + " bytes");
        }
        byte[] all = new byte[length];
        in.readFully(all);
        answer[0] = new DataInputStream(new ByteArrayInputStream(all));
        answer[0].skipBytes(4); // the request's number
        seen = Math.max(seen, answer[0].readLong());
        return answer[0].readInt();
    }

    private static void send(Socket to, Arguments message) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        message.write(new DataOutputStream(bytes));
        ByteArrayOutputStream framed = new ByteArrayOutputStream();
        buffer(new DataOutputStream(framed), bytes.toByteArray());
        framed.writeTo(to.getOutputStream());
    }

    private static void acl(DataOutputStream out, int rights, String scheme, String id) throws IOException {
        out.writeInt(rights);
        string(out, scheme);
        string(out, id);
    }

    private static void string(DataOutputStream out, String s) throws IOException {
        buffer(out, s.getBytes(StandardCharsets.UTF_8));
    }

    private static void buffer(DataOutputStream out, byte[] b) throws IOException {
        out.writeInt(b.length);
        out.write(b);
    }

    private static byte[] buffer(DataInputStream in) throws IOException {
        byte[] b = new byte[Math.max(0, in.readInt())];
        in.readFully(b);
        return b;
    }
}
