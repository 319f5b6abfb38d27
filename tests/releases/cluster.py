"""A cluster on loopback in which every server can run the binaries of a different release."""

import base64
import contextlib
import functools
import http.client
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self, TypeVar

HOST = "127.0.0.1"
TIMEOUT = 90.0
PRINCIPALS = ("operator", "framework", "agent", "other-agent")
SECRET = "test-secret"
# Servers and the CLI read flags from variables with these prefixes.
FLAG_PREFIXES = ("TEPUI_", "MESOS_", "MARATHON_", "CHRONOS_", "LIBPROCESS_")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(FLAG_PREFIXES)}

T = TypeVar("T")


class CheckError(Exception):
    """The product did not behave as required."""


class StatusError(OSError):
    """A request returned an unexpected HTTP status."""


# What a request raises while a server restarts or an election is in progress.
TRANSIENT_ERRORS = (OSError, http.client.HTTPException, ValueError, LookupError)


def require(condition: object, message: str) -> None:
    if not condition:
        raise CheckError(message)


@functools.cache
def help_text(program: Path, *command: str) -> str:
    result = subprocess.run([program, *command, "--help"], capture_output=True, text=True, env=ENVIRONMENT, check=False)
    return result.stdout if result.returncode == 0 else ""


def has_schedulers(binaries: Path) -> bool:
    return (binaries / "tepui-marathon").exists()


def has_autoscaler(binaries: Path) -> bool:
    """Releases with the autoscaler also have pods, CNI networks and external volumes."""
    return bool(help_text(binaries / "tepui", "autoscaler"))


def has_teams(binaries: Path) -> bool:
    """Releases with teams also have `tepui init`, virtual networks, encryption, images and released volumes."""
    return bool(help_text(binaries / "tepui", "team"))


@dataclass(eq=False)
class Server:
    """A server that keeps its port, flags and directory across restarts."""

    name: str
    program: str
    port: int
    flags: list[str]
    log: Path
    variables: dict[str, str] = field(default_factory=dict)
    binaries: Path = field(init=False)
    process: "subprocess.Popen[bytes] | None" = None

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"

    def start(self, binaries: Path, *extra_flags: str) -> None:
        self.binaries = binaries
        command = [str(binaries / self.program), *self.flags, *extra_flags]
        if "--operators" in help_text(binaries / self.program) and self.program == "tepui-master":
            command.append("--operators=operator")
        with self.log.open("a") as log:
            print("starting", *command, file=log, flush=True)
            environment = ENVIRONMENT | self.variables
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)

    def stop(self, signal_number: int = signal.SIGTERM) -> None:
        process, self.process = self.process, None
        if process:
            process.send_signal(signal_number)
            try:
                process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def current_log(self) -> str:
        """Returns what the server has logged since its last start."""
        return self.log.read_text().rpartition(f"starting {self.binaries}")[2]

    def log_tail(self) -> str:
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        lines = [line for line in lines if " audit: " not in line]
        return "\n".join([f"--- {self.name} ---", *(line[:400] for line in lines[-8:])])


class Cluster:
    """Servers in a temporary directory. All clients authenticate. Leaving the context removes everything."""

    def __init__(self, tls: bool = False) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="tepui-release-")).resolve()
        self.directory.chmod(0o755)
        self.servers: list[Server] = []
        self.last_leader: Server | None = None
        self.reserved_ports: list[socket.socket] = []
        accounts = [{"principal": principal, "secret": SECRET} for principal in PRINCIPALS]
        self.credentials = self.write("credentials.json", json.dumps({"credentials": accounts}))
        self.tls_context: ssl.SSLContext | None = None
        self.tls_flags: list[str] = []
        if tls:
            self.create_certificates()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type:
            print(*(server.log_tail() for server in self.servers), sep="\n", flush=True)
        for server in reversed(self.servers):
            server.stop()
        for agent in self.agents:
            if agent.log.exists():
                command = [str(agent.binaries / agent.program), *agent.flags, "--recover=cleanup"]
                subprocess.run(command, capture_output=True, env=ENVIRONMENT, timeout=TIMEOUT, check=False)
        # Release 1bcbccf leaves the parent cgroup of its tasks behind.
        for owner in self.directory.glob("agent*/meta/owner"):
            for group in Path("/sys/fs/cgroup").glob(f"*/tepui/{owner.read_text().strip()}"):
                with contextlib.suppress(OSError):
                    group.rmdir()
        for reserved in self.reserved_ports:
            reserved.close()
        if "TEPUI_KEEP" in os.environ:
            print(f"kept {self.directory}")
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

    @property
    def masters(self) -> list[Server]:
        return [server for server in self.servers if server.program == "tepui-master"]

    @property
    def agents(self) -> list[Server]:
        return [server for server in self.servers if server.program == "tepui-agent"]

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.touch(0o600)
        path.write_text(text)
        return path

    def extract(self, archive: tarfile.TarFile) -> None:
        """Unpacks a fixture into the directory, as the present user."""
        for member in archive:
            path = self.directory / member.name
            path.parent.mkdir(parents=True, exist_ok=True)
            if member.issym():
                path.symlink_to(member.linkname)
            elif content := archive.extractfile(member):
                path.touch(member.mode)
                path.write_bytes(content.read())
            else:
                path.mkdir(member.mode, exist_ok=True)

    def without_ports(self, snapshot: dict[str, Any]) -> dict[str, Any]:
        """Replaces the servers' addresses in links, whose ports differ between runs."""
        text = json.dumps(snapshot)
        for server in self.servers:
            text = text.replace(f"//{server.address}/", f"//{server.name}/")
        return dict(json.loads(text))

    def openssl(self, *arguments: str | Path) -> str:
        result = subprocess.run(["openssl", *arguments], cwd=self.directory, capture_output=True, text=True, check=False)
        require(result.returncode == 0, f"openssl {arguments[0]}: {result.stderr}")
        return result.stdout

    def create_certificates(self) -> None:
        ca, cert, key = (self.directory / f"{name}.pem" for name in ("ca", "cert", "key"))
        request = "req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        for arguments in (
            "-subj /CN=ca -out ca.pem -keyout ca-key.pem -addext keyUsage=keyCertSign",
            f"-subj /CN=server -out cert.pem -keyout key.pem -CA ca.pem -CAkey ca-key.pem {extensions}",
        ):
            self.openssl(*f"{request} {arguments}".split())
        self.tls_context = ssl.create_default_context(cafile=ca)
        self.tls_flags = [f"--tls_ca_file={ca}", f"--tls_cert_file={cert}", f"--tls_key_file={key}"]

    def reserve_port(self) -> int:
        """Keeps an ephemeral port bound, so that no other test gets it. A server can still listen on it."""
        reserved = socket.socket()
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind((HOST, 0))
        self.reserved_ports.append(reserved)
        return int(reserved.getsockname()[1])

    def add_server(self, name: str, program: str, port: int, flags: list[str]) -> Server:
        server = Server(
            name, program, port, [f"--hostname={HOST}", *self.tls_flags, *flags], self.directory / f"{name}.log"
        )
        self.servers.append(server)
        return server

    def add_node(self, name: str, program: str, flags: list[str]) -> Server:
        port = self.reserve_port()
        common = [f"--work_dir={self.directory / name}", f"--ip={HOST}", f"--port={port}"]
        return self.add_server(name, program, port, common + flags)

    def add_masters(self, count: int) -> list[Server]:
        raft_ports = [self.reserve_port() for _ in range(count)]
        flags = [
            f"--credentials={self.credentials}",
            "--authenticate_agents",
            "--authenticate_http_frameworks",
            "--authenticate_http_readonly",
            "--authenticate_http_readwrite",
            "--allocation_interval=200ms",
            "--election_timeout=1secs",
        ]
        if count > 1:
            flags.append("--peers=" + ",".join(f"{HOST}:{port}" for port in raft_ports))
            flags.append(f"--cluster_key_file={self.write('cluster.key', '0123456789abcdef' * 4)}")
        for index, port in enumerate(raft_ports):
            self.add_node(f"master{index}", "tepui-master", [f"--raft_port={port}", *flags])
        return self.masters

    def add_agent(self, *flags: str, attributes: str = "") -> Server:
        index = len(self.agents)
        ports = f"[{45000 + 100 * index}-{45099 + 100 * index}]"
        common = [
            f"--master={self.master_addresses()}",
            f"--credential={self.set_agent_principal('agent')}",
            f"--resources=cpus:8;mem:4096;disk:2048;ports:{ports};cpus(static):1",
            f"--attributes={attributes or f'rack:r{index}'}",
            # Tests count sandboxes, which a disk that is 90 % full would otherwise lose at once.
            "--gc_disk_headroom=0",
        ]
        return self.add_node(f"agent{index}", "tepui-agent", [*common, *flags])

    def set_agent_principal(self, principal: str) -> Path:
        """Sets the account of agents that start from now on."""
        return self.write("agent-credential.json", json.dumps({"principal": principal, "secret": SECRET}))

    def add_scheduler(self, name: str, *flags: str, principal: str = "framework") -> Server:
        port = self.reserve_port()
        common = [
            f"--master={self.master_addresses()}",
            f"--http_address={HOST}",
            f"--http_port={port}",
            f"--credentials={self.credentials}",
            f"--mesos_authentication_principal={principal}",
            f"--mesos_authentication_secret_file={self.write('secret', SECRET)}",
            "--failover_timeout=2000000000",
        ]
        program = f"tepui-{name}"
        others = sum(server.program == program for server in self.servers)
        return self.add_server(f"{name}{others or ''}", program, port, [*common, *flags])

    def add_daemon(self, command: str, port_flag: str, *flags: str) -> Server:
        """Adds a server that is a command of `tepui`."""
        port = self.reserve_port()
        arguments = [command, f"--master={self.master_addresses()}", f"{port_flag}={port}", *flags]
        server = Server(command, "tepui", port, arguments, self.directory / f"{command}.log", self.cli_variables())
        self.servers.append(server)
        return server

    def master_addresses(self) -> str:
        return ",".join(master.address for master in self.masters)

    def open(
        self, server: Server, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None
    ) -> tuple[http.client.HTTPConnection, http.client.HTTPResponse]:
        """Sends a request as the operator, unless `headers` has another account. Does not follow redirects."""
        if self.tls_context:
            connection: http.client.HTTPConnection
            connection = http.client.HTTPSConnection(HOST, server.port, timeout=30, context=self.tls_context)
        else:
            connection = http.client.HTTPConnection(HOST, server.port, timeout=30)
        defaults = {"Content-Type": "application/json", "Accept": "application/json", **authorization("operator")}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        connection.request(method, path, data, defaults | (headers or {}))
        return connection, connection.getresponse()

    def request(
        self, server: Server, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None
    ) -> bytes:
        connection, response = self.open(server, method, path, body, headers)
        data = response.read()
        connection.close()
        if response.status >= 300:
            raise StatusError(f"{method} {path} on {server.name}: {response.status} {data[:300]!r}")
        return data

    def get(self, server: Server, path: str) -> Any:
        return self.wait_for(f"{path} on {server.name}", lambda: [json.loads(self.request(server, "GET", path))])[0]

    def get_from_leader(self, path: str) -> Any:
        return self.wait_for(path, lambda: [json.loads(self.request(self.leader(), "GET", path))])[0]

    def operator_call(self, call_type: str, body: Any = None) -> Any:
        call = {"type": call_type} if body is None else {"type": call_type, call_type.lower(): body}
        return json.loads(self.request(self.leader(), "POST", "/api/v1", call) or "null")

    def cli_variables(self) -> dict[str, str]:
        home = str(self.directory)
        return {"TEPUI_PRINCIPAL": "operator", "TEPUI_SECRET": SECRET, "XDG_CONFIG_HOME": home, "XDG_STATE_HOME": home}

    def cli(self, binaries: Path, *arguments: str, stdin: bytes = b"") -> bytes:
        variables = self.cli_variables()
        command = [str(binaries / "tepui"), f"--master={self.master_addresses()}", *self.tls_flags[:1], *arguments]
        result = subprocess.run(
            command, input=stdin, capture_output=True, env=ENVIRONMENT | variables, timeout=TIMEOUT, check=False
        )
        require(result.returncode == 0, f"tepui {' '.join(arguments)}: {result.stderr.decode()}")
        return result.stdout

    def leader(self) -> Server:
        def find() -> Server | None:
            for master in sorted(self.masters, key=lambda master: master is not self.last_leader):
                try:
                    self.request(master, "GET", "/maintenance/schedule")
                except TRANSIENT_ERRORS:
                    continue
                return master
            return None

        self.last_leader = leader = self.wait_for("a leader", find)
        return leader

    def elect(self, master: Server) -> None:
        def is_leader() -> bool:
            leader = self.leader()
            if leader is not master:
                members = self.get_from_leader("/tepui/v1/masters")["masters"]
                [target] = [member["id"] for member in members if member["address"] == master.address]
                self.request(leader, "POST", "/tepui/v1/masters/transfer", {"to": target})
            return leader is master

        self.wait_for(f"{master.name} to become the leader", is_leader)

    def wait_for_agents(self) -> list[str]:
        """Waits until all agents are registered. Returns their ids."""

        def registered() -> list[str] | None:
            active = {agent["id"] for agent in self.get_from_leader("/slaves")["slaves"] if agent["active"]}
            ids = [self.get(agent, "/state")["id"] for agent in self.agents]
            return ids if active == set(ids) else None

        return self.wait_for("the agents to register", registered)

    def wait_for(self, description: str, condition: Callable[[], T | None]) -> T:
        """Polls until `condition` returns a true value. Fails at once if a server has exited by itself."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            for server in self.servers:
                process = server.process
                if process and process.poll() is not None and server.process is process:
                    raise CheckError(f"{server.name} ({server.binaries}) exited with status {process.returncode}")
            last_error = ""
            try:
                if result := condition():
                    return result
            except TRANSIENT_ERRORS as error:
                last_error = f": {error!r}"
            require(time.monotonic() < deadline, f"timed out waiting for {description}{last_error}")
            time.sleep(0.2)

    def sandboxes(self, task_id: str) -> list[Path]:
        """Returns one directory for each time that the task was started, named after its container."""
        executors = list(self.directory.glob("agent*/slaves/*/frameworks/*/executors"))
        runs = [run for path in executors for run in (path / task_id).glob("runs/*")]
        # A pod's tasks have links in their executor's sandbox.
        links = (link for path in executors for link in path.glob(f"instance-*/runs/*/tasks/{task_id}"))
        return list({path.resolve() for path in runs or links})


def authorization(principal: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{principal}:{SECRET}".encode()).decode()}
