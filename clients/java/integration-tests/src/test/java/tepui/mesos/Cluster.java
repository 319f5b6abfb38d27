package tepui.mesos;

import java.io.File;
import java.io.IOException;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Masters and an agent, as processes on free ports. TEPUI_BIN says where the programs are. */
final class Cluster implements AutoCloseable {
    private final Path folder = Files.createTempDirectory("tepui-trial-");
    private final List<String> flags;
    private final List<Integer> ports, raftPorts;
    private final Process[] masters;
    private final int agentPort;
    private Process agent;

    /** Flags are for the masters, those of TLS for the agent as well. */
    Cluster(int count, String... flags) throws IOException {
        List<Integer> free = freePorts(2 * count + 1);
        this.flags = List.of(flags);
        ports = free.subList(0, count);
        raftPorts = free.subList(count, 2 * count);
        agentPort = free.get(2 * count);
        masters = new Process[count];
        for (int i = 0; i < count; i++) {
            startMaster(i);
        }
        startAgent();
        Eventually.is("a master leads", () -> leader() >= 0);
    }

    /** All of them, as frameworks are told. */
    String address() {
        return address(0);
    }

    /** The same, in the order in which they are tried. */
    String address(int first) {
        return IntStream.range(0, masters.length).map(i -> ports.get((first + i) % masters.length))
                .mapToObj(port -> "127.0.0.1:" + port).collect(Collectors.joining(","));
    }

    void startMaster(int index) throws IOException {
        String peers = raftPorts.stream().map(port -> "127.0.0.1:" + port).collect(Collectors.joining(","));
        List<String> all = new ArrayList<>(flags);
        Collections.addAll(all, "--raft_port=" + raftPorts.get(index), "--peers=" + peers);
        masters[index] = start("tepui-master", "master-" + index, ports.get(index), all);
    }

    void startAgent() throws IOException {
        List<String> all = flags.stream().filter(it -> it.startsWith("--tls_")).collect(Collectors.toList());
        Collections.addAll(all,
                "--master=" + address(), "--containerizers=process", "--resources=cpus:8;mem:4096;disk:10000");
        agent = start("tepui-agent", "agent", agentPort, all);
    }

    private Process start(String program, String name, int port, List<String> with) throws IOException {
        String bin = System.getenv("TEPUI_BIN");
        Path binary = Paths.get(bin == null ? "../../../target/debug" : bin, program).toAbsolutePath();
        List<String> command = new ArrayList<>(List.of(binary.toString(), "--ip=127.0.0.1", "--port=" + port,
                "--work_dir=" + folder.resolve(name)));
        command.addAll(with);
        File log = folder.resolve(name + ".log").toFile();
        return new ProcessBuilder(command).redirectErrorStream(true)
                .redirectOutput(ProcessBuilder.Redirect.appendTo(log)).start();
    }

    /** -1 while there is none. */
    int leader() {
        return IntStream.range(0, masters.length).filter(i -> masters[i].isAlive() && leads(i)).findFirst().orElse(-1);
    }

    private boolean leads(int index) {
        try (Http http = new Http(Masters.address("127.0.0.1:" + ports.get(index)))) {
            http.patience(2_000);
            return http.get("/state-summary") == 200; // others send us there
        } catch (IOException e) {
            return false;
        }
    }

    /** {@code kill -9}; which one it was. */
    int killLeader() throws InterruptedException {
        int leader = leader();
        masters[leader].destroyForcibly().waitFor();
        return leader;
    }

    /** {@code kill -STOP}: as if its machine were gone; which one it was. */
    int pauseLeader() throws IOException, InterruptedException {
        int leader = leader();
        signal(leader, "-STOP");
        return leader;
    }

    void resume(int index) throws IOException, InterruptedException {
        signal(index, "-CONT");
    }

    private void signal(int index, String signal) throws IOException, InterruptedException {
        new ProcessBuilder("kill", signal, String.valueOf(masters[index].pid())).start().waitFor();
    }

    void restartAgent() throws IOException, InterruptedException {
        agent.destroyForcibly().waitFor();
        startAgent();
    }

    private static List<Integer> freePorts(int count) throws IOException {
        List<ServerSocket> held = new ArrayList<>();
        try {
            for (int i = 0; i < count; i++) {
                held.add(new ServerSocket(0));
            }
            return held.stream().map(ServerSocket::getLocalPort).collect(Collectors.toList());
        } finally {
            for (ServerSocket socket : held) {
                socket.close();
            }
        }
    }

    @Override
    public void close() throws IOException, InterruptedException {
        // What the agent started ends with its shims, which end when it does.
        List<ProcessHandle> all = new ArrayList<>();
        for (Process process : Stream.concat(Stream.of(masters), Stream.of(agent)).collect(Collectors.toList())) {
            process.descendants().forEach(all::add);
            process.destroyForcibly().waitFor();
        }
        all.forEach(ProcessHandle::destroyForcibly);
        try (Stream<Path> files = Files.walk(folder)) {
            files.sorted(Comparator.reverseOrder()).map(Path::toFile).forEach(File::delete);
        }
    }
}
