package tepui.mesos;

import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.stream.Stream;
import org.apache.zookeeper.server.ServerCnxn;
import org.apache.zookeeper.server.ServerCnxnFactory;

/** ZooKeeper in this process, on a free port. */
final class ZooKeeperServer implements AutoCloseable {
    private final Path folder = Files.createTempDirectory("tepui-zookeeper-");
    private final ServerCnxnFactory connections;
    private final org.apache.zookeeper.server.ZooKeeperServer server;

    ZooKeeperServer() throws IOException, InterruptedException {
        File data = folder.toFile();
        connections = ServerCnxnFactory.createFactory(new InetSocketAddress("127.0.0.1", 0), 100);
        server = new org.apache.zookeeper.server.ZooKeeperServer(data, data, 500);
        connections.startup(server);
    }

    String address() {
        return "127.0.0.1:" + connections.getLocalPort();
    }

    /** How many there were; a session is one when it begins and one when it ends. */
    long transactions() {
        return server.getZKDatabase().getDataTreeLastProcessedZxid();
    }

    /** As if the network had failed for a moment. */
    void disconnectAll() {
        connections.closeAll(ServerCnxn.DisconnectReason.CLOSE_CONNECTION_COMMAND);
    }

    @Override
    public void close() throws IOException {
        connections.shutdown();
        try (Stream<Path> files = Files.walk(folder)) {
            files.sorted(Comparator.reverseOrder()).map(Path::toFile).forEach(File::delete);
        }
    }
}
