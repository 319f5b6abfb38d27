"""Runs the images on a real Docker engine: the Compose cluster on loopback, and single containers on an internal network."""

import base64
import json
import os
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
import urllib.error
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PREFIX = f"tepui-images-{os.getpid()}"
SECRET = """a "b" \\ $c %s #d {{e}}'"""
IMAGE = "tepui/cli:latest"
SERVE = "echo hello > index.html; httpd -f -p 80 & while sleep 0.2; do echo $((n += 1)); done"


def run(*command, check=True, env=None):
    done = subprocess.run([str(it) for it in command], capture_output=True, text=True, env=env, check=False)
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout.strip() if check else done.stdout + done.stderr


def wait_for(what, condition):
    deadline, last = time.monotonic() + 120, None
    while time.monotonic() < deadline:
        try:
            if last := condition():
                return last
        except (OSError, LookupError) as error:
            last = error
        time.sleep(0.3)
    raise AssertionError(f"timed out waiting for {what}: {last}")


def http(url, body=None, account=None, ca=None):
    headers = {"Content-Type": "application/json"}
    if account:
        headers["Authorization"] = "Basic " + base64.b64encode(account.encode()).decode()
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
    with opener.open(urllib.request.Request(url, body and json.dumps(body).encode(), headers), timeout=10) as response:
        text = response.read().decode()
    return json.loads(text) if text.startswith(("{", "[")) else text


def create(url, body, **access):
    """Posts a definition, and repeats that while the scheduler has no leader."""

    def post():
        try:
            http(url, body, **access)
        except urllib.error.HTTPError as error:
            # An earlier attempt was stored.
            if error.code != 409:
                raise
        return True

    wait_for(url, post)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def health(container):
    return run("docker", "inspect", "--format={{.State.Health.Status}}", container)


def wait_healthy(*containers):
    for container in containers:
        try:
            wait_for(f"{container} to be healthy", lambda it=container: health(it) == "healthy")
        except AssertionError as error:
            error.add_note(run("docker", "inspect", "--format={{json .State.Health}}", container))
            error.add_note(run("docker", "logs", "--tail=20", container, check=False))
            raise


def user_of(container):
    """Returns the user ID of the server in a container."""
    rows = [it.split() for it in run("docker", "top", container, "-o", "pid,uid,comm").splitlines()]
    return next(int(row[1]) for row in rows if row[2].startswith("tepui"))


class Case(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix=PREFIX)))
        self.dir.chmod(0o755)
        self.addCleanup(self.remove_tasks)

    def task_containers(self):
        """Returns the Docker tasks whose sandboxes are in this test's directory."""
        rows = run("docker", "ps", "--all", "--no-trunc", "--filter=label=tepui.task", "--format={{.ID}} {{.Mounts}}")
        return [it.split()[0] for it in rows.splitlines() if str(self.dir) in it]

    def remove_tasks(self):
        run("docker", "rm", "--force", *self.task_containers(), check=False)


class Compose(Case):
    def compose(self, *arguments):
        return run("docker-compose", "-f", ROOT / "docker/compose.yaml", "-p", PREFIX, *arguments, env=self.environment)

    def url(self, name):
        return f"http://127.0.0.1:{self.ports[name]}"

    def up(self):
        self.compose("up", "-d")
        wait_healthy(*self.compose("ps", "-q").split())
        state = self.url("MASTER_1") + "/slaves"

        def active():
            agents = http(state)["slaves"]
            return [it["active"] for it in agents] == [True] * 3 and agents

        return sorted(wait_for("three agents", active), key=lambda it: it["resources"]["ports"])

    def healthy_tasks(self, app):
        def healthy():
            status = http(f"{self.url('MARATHON_PORT')}/v2/apps/{app}")["app"]
            return status["tasksHealthy"] == status["instances"] and sorted(it["id"] for it in status["tasks"])

        return wait_for(f"{app} to be healthy", healthy)

    def test_cluster(self):
        names = [f"{kind}_{number}" for kind in ("MASTER", "RAFT", "AGENT") for number in (1, 2, 3)]
        names += [
            f"{it}_PORT"
            for it in ("MARATHON", "CHRONOS", "DNS", "DNS_API", "LB_HTTP", "LB_HTTPS", "LB_STATS", "LB_APPID")
        ]
        self.ports = {it: free_port() for it in names}
        self.environment = os.environ | {f"TEPUI_{name}": str(port) for name, port in self.ports.items()}
        self.environment["TEPUI_AGENTS"] = str(self.dir)
        self.addCleanup(self.compose, "down", "-v")
        agents = self.up()
        self.assertEqual(
            [it["resources"]["ports"] for it in agents], ["[31000-31332]", "[31333-31665]", "[31666-31998]"]
        )
        self.assertLessEqual(sum(it["resources"]["cpus"] for it in agents), os.cpu_count())
        self.assertLess(
            sum(it["resources"]["mem"] for it in agents) * 2**20,
            os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        )
        for service in ("master-1", "marathon", "chronos", "dns", "lb"):
            self.assertEqual(user_of(self.compose("ps", "-q", service)), 65532, service)

        marathon, chronos, service_port = self.url("MARATHON_PORT"), self.url("CHRONOS_PORT"), free_port()
        docker = {
            "type": "DOCKER",
            "docker": {"image": IMAGE},
            "portMappings": [{"containerPort": 80, "servicePort": service_port}],
        }
        small = {"cpus": 0.1, "mem": 32}
        web = {
            "id": "web",
            "cmd": SERVE,
            "instances": 3,
            "container": docker,
            "networks": [{"mode": "container/bridge"}],
        }
        web |= {
            "labels": {"HAPROXY_GROUP": "external"},
            "healthChecks": [{"protocol": "MESOS_HTTP", "intervalSeconds": 1}],
        }
        create(marathon + "/v2/apps", web | small)
        check = {"protocol": "COMMAND", "command": {"value": "true"}, "intervalSeconds": 1}
        create(marathon + "/v2/apps", {"id": "process", "cmd": "sleep 600", "healthChecks": [check]} | small)
        job = {
            "name": "once",
            "command": "true",
            "schedule": "R1//PT1H",
            "container": {"type": "DOCKER", "image": IMAGE},
        }
        create(chronos + "/v1/scheduler/iso8601", job | small)
        tasks, process = self.healthy_tasks("web"), self.healthy_tasks("process")
        wait_for("the job", lambda: http(chronos + "/v1/scheduler/jobs")[0]["successCount"] == 1)
        wait_for("the balancer", lambda: http(f"http://127.0.0.1:{service_port}/") == "hello\n")
        wait_for("DNS", lambda: len(http(self.url("DNS_API_PORT") + "/v1/services/_web._tcp.marathon.mesos")) == 3)

        # The cluster and its Docker tasks outlive the containers, and no output is lost. A process task is started again.
        self.compose("down")
        self.assertEqual([it["id"] for it in self.up()], [it["id"] for it in agents])
        self.assertEqual(self.healthy_tasks("web"), tasks)
        wait_for("a new process task", lambda: self.healthy_tasks("process") != process)
        output = next(it for it in self.dir.rglob("stdout") if tasks[0] in str(it))
        size = output.stat().st_size
        wait_for("more output", lambda: output.stat().st_size > size)
        numbers = output.read_text().splitlines()[:-1]
        self.assertEqual(numbers, [str(it + 1) for it in range(len(numbers))])

        self.compose("down", "-v")
        self.assertFalse({it["id"] for it in self.up()} & {it["id"] for it in agents})
        wait_for("a scheduler without apps", lambda: http(marathon + "/v2/apps")["apps"] == [])
        wait_for("the removal of the old cluster's tasks", lambda: not self.task_containers())


class Containers(Case):
    def setUp(self):
        super().setUp()
        run("docker", "network", "create", "--internal", PREFIX)
        self.addCleanup(run, "docker", "network", "rm", PREFIX)
        self.gateway = run("docker", "network", "inspect", "--format={{(index .IPAM.Config 0).Gateway}}", PREFIX)
        # Containers that join this one's network namespace are as if on the network of a host.
        self.host, self.ip = self.add_host("host")

    def add_host(self, name):
        host = self.start(name, "cli", "600", options=["--entrypoint=sleep", "--init"], network=PREFIX)
        return f"container:{host}", run(
            "docker", "inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", host
        )

    def start(self, name, image, *flags, env="", options=(), network=None):
        name = f"{PREFIX}-{name}"
        file = self.dir / f"{name}.env"
        file.write_text("\n".join(it.lstrip() for it in env.splitlines()))
        options = [f"--name={name}", f"--network={network or self.host}", f"--env-file={file}", *options]
        if image != "cli":
            options.append("--health-interval=1s")
        self.addCleanup(run, "docker", "rm", "--force", "--volumes", name, check=False)
        run("docker", "run", "--detach", *options, f"tepui/{image}:latest", *flags)
        return name

    def start_agent(self, env):
        work_dir = self.dir / "agent"
        options = [
            "--pid=host",
            "--volume=/var/run/docker.sock:/var/run/docker.sock",
            f"--volume={work_dir}:{work_dir}",
        ]
        return self.start(
            "agent", "agent", env=f"MESOS_WORK_DIR={work_dir}\nMESOS_IP={self.ip}\n{env}", options=options
        )

    def error_of(self, name, image, env):
        container = self.start(name, image, env=env)
        self.assertEqual(run("docker", "wait", container), "1")
        return run("docker", "logs", container, check=False)

    def start_zookeeper(self):
        port, config = free_port(), self.dir / "zoo.cfg"
        config.write_text(
            f"dataDir={self.dir}/zk\nclientPortAddress={self.gateway}\nclientPort={port}\nadmin.enableServer=false\n"
        )
        command = [
            "java",
            "-Xmx64m",
            "-cp",
            "/usr/share/java/zookeeper.jar",
            "org.apache.zookeeper.server.ZooKeeperServerMain",
            config,
        ]
        server = self.enterContext(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(server.kill)
        return f"{self.gateway}:{port}"

    def certificates(self):
        """Returns the variables and the mount for a certificate of this host."""
        tls = self.dir / "tls"
        tls.mkdir()
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        authority = ["-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign"]
        run(*new, *authority, "-keyout", self.dir / "ca.key", "-out", tls / "ca.pem")
        new += ["-CA", tls / "ca.pem", "-CAkey", self.dir / "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        run(
            *new,
            "-subj",
            "/CN=host",
            "-addext",
            f"subjectAltName=IP:{self.ip}",
            "-keyout",
            tls / "key.pem",
            "-out",
            tls / "cert.pem",
        )
        os.chown(tls / "key.pem", 65532, 65532)
        return "\n".join(
            f"TEPUI_TLS_{it.upper()}_FILE=/tls/{it}.pem" for it in ("ca", "cert", "key")
        ), f"--volume={tls}:/tls:ro"

    def run_app(self, marathon, **access):
        app = {
            "id": "app",
            "cmd": "sleep 600",
            "cpus": 0.1,
            "mem": 32,
            "container": {"type": "DOCKER", "docker": {"image": IMAGE}},
        }
        create(marathon + "/v2/apps", app, **access)
        wait_for("the task", lambda: http(marathon + "/v2/apps/app", **access)["app"]["tasksRunning"] == 1)

    def test_environment_files_of_the_indigo_roles(self):
        ip, zk = self.ip, self.start_zookeeper()
        work_dir, log_dir = self.dir / "mesos", self.dir / "log"
        work_dir.mkdir()
        (work_dir / "credentials").write_text("admin secret")
        master_env = f"""
            MESOS_HOSTNAME={ip}
            MESOS_IP={ip}
            MESOS_CLUSTER=IndigoCluster
            MESOS_ZK=zk://{zk}/mesos
            MESOS_LOG_DIR=/var/log/mesos
            MESOS_QUORUM=1
            MESOS_WORK_DIR=/var/lib/mesos
            MESOS_OFFER_TIMEOUT=30secs
            MESOS_AUTHENTICATE_HTTP_READWRITE=true
            MESOS_AUTHENTICATE_HTTP_READONLY=true
            MESOS_CREDENTIALS=/var/lib/mesos/credentials"""
        self.assertIn("--peers", self.error_of("three", "master", master_env.replace("QUORUM=1", "QUORUM=2")))
        mounts = [f"--volume={work_dir}:/var/lib/mesos", f"--volume={log_dir}:/var/log/mesos"]
        master = self.start("master", "master", env=master_env, options=mounts)
        agent = self.start_agent(f"""
            MESOS_MASTER=zk://{zk}/mesos
            MESOS_ZK=zk://{zk}/mesos
            MESOS_EXECUTOR_REGISTRATION_TIMEOUT=10mins
            MESOS_CONTAINERIZERS=docker,mesos
            MESOS_LOG_DIR=/var/log/mesos
            MESOS_docker_mesos_image=indigodatacloud/mesos-slave
            MESOS_CGROUPS_ENABLE_CFS=false
            MESOS_HOSTNAME={ip}""")
        marathon_env = f"""
            LIBPROCESS_IP={ip}
            MARATHON_HOSTNAME={ip}
            MARATHON_MASTER=zk://{zk}/mesos
            MARATHON_ZK=zk://{zk}/marathon
            MARATHON_FRAMEWORK_NAME=marathon
            MARATHON_HTTP_PORT=8081
            MARATHON_HTTP_CREDENTIALS=admin:{SECRET}
            MARATHON_CHECKPOINT=
            MARATHON_ENABLE_FEATURES=external_volumes,gpu_resources"""
        marathon = self.start("marathon", "marathon", env=marathon_env)
        chronos_env = f"""
            LIBPROCESS_IP={ip}
            CHRONOS_HOSTNAME={ip}
            CHRONOS_MASTER=zk://{zk}/mesos
            CHRONOS_ZK_HOSTS={zk}
            CHRONOS_ZK_PATH=/chronos/state
            CHRONOS_MESOS_FRAMEWORK_NAME=chronos
            CHRONOS_HTTP_PORT=4401
            CHRONOS_DISABLE_AFTER_FAILURES=1
            CHRONOS_ENABLE_FEATURES=gpu_resources"""
        chronos = self.start("chronos", "chronos", env=chronos_env)
        wait_healthy(master, agent, marathon, chronos)
        with self.assertRaisesRegex(OSError, "401"):
            http(f"http://{self.ip}:5051/api/v1", {"type": "GET_HEALTH"})
        self.run_app(f"http://{ip}:8081", account=f"admin:{SECRET}")
        wait_for("Chronos", lambda: http(f"http://{ip}:4401/v1/scheduler/jobs") == [])
        self.assertEqual(http(f"http://{ip}:5050/state", account="admin:secret")["cluster"], "IndigoCluster")
        self.assertTrue((work_dir / "replica").is_dir() and any(log_dir.iterdir()))

    def test_tls_in_place_of_a_keystore(self):
        ip, (tls, mount) = self.ip, self.certificates()
        master = self.start("master", "master", "--port", "6000", env=f"LIBPROCESS_IP={ip}\n{tls}", options=[mount])
        for name, path in (("marathon", "v2/apps"), ("chronos", "v1/scheduler/jobs")):
            port = free_port()
            settings = [f"MASTER={ip}:6000", f"HTTPS_PORT={port}", "DISABLE_HTTP=", "HTTP_CREDENTIALS=a:b"]
            env = "".join(f"{name.upper()}_{it}\n" for it in settings)
            self.assertIn(
                "TEPUI_TLS_CERT_FILE",
                self.error_of(f"{name}-jks", name, f"{env}{name.upper()}_SSL_KEYSTORE_PATH=/a.jks"),
            )
            wait_healthy(master, self.start(name, name, env=env + tls, options=[mount, "--read-only"]))
            url = f"https://{ip}:{port}/{path}"
            wait_for(name, lambda it=url: http(it, account="a:b", ca=self.dir / "tls/ca.pem") is not None)
        flags = self.dir / "flags"
        flags.mkdir()
        (flags / "port").write_text("6001\n")
        options = [mount, f"--volume={flags}:/etc/tepui-master", "--user=65532", "--cap-drop=ALL", "--read-only"]
        wait_healthy(
            self.start("strict", "master", "--raft_port=6002", "--tls_client_certs=required", env=tls, options=options)
        )

    def test_principal_and_secret(self):
        account, masters = f"PRINCIPAL=ops\nSECRET={SECRET}", f"{self.ip}:5050"
        master = self.start("master", "master", env=f"MESOS_IP={self.ip}\n{account}")
        self.start_agent(f"MESOS_MASTER={masters}\n{account}")
        self.start("marathon", "marathon", env=f"LIBPROCESS_IP={self.ip}\nMARATHON_MASTER={masters}\n{account}")
        self.start("chronos", "chronos", env=f"CHRONOS_MASTER={masters}\n{account}")
        self.run_app(f"http://{self.ip}:8080")
        with self.assertRaisesRegex(OSError, "401"):
            http(f"http://{self.ip}:5051/api/v1", {"type": "GET_HEALTH"})
        http(f"http://{self.ip}:5051/api/v1", {"type": "GET_HEALTH"}, account=f"ops:{SECRET}")
        wait_for(
            "both schedulers",
            lambda: [it["principal"] for it in http(f"http://{masters}/frameworks")["frameworks"]] == ["ops"] * 2,
        )
        with self.assertRaisesRegex(OSError, "401"):
            http(
                f"http://{masters}/api/v1/scheduler",
                {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "a", "name": "a"}}},
            )
        self.assertEqual(user_of(master), 65532)

    def test_volume_of_an_image_that_ran_as_root(self):
        volume, url = f"--volume={self.dir}/data:/var/lib/tepui", f"http://{self.ip}:5050"
        old = self.start("old", "master", f"--ip={self.ip}", options=[volume, "--entrypoint=/usr/bin/tepui-master"])
        call = {"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": [{"role": "kept", "weight": 2}]}}
        wait_for("the weight", lambda: http(url + "/api/v1", call) is not None)
        wait_healthy(old)
        for user in (0, 65532):
            run("docker", "stop", old)
            run("chown", "-R", user, self.dir / "data")
            old = self.start(f"as-{user}", "master", f"--ip={self.ip}", options=[volume])
            wait_for("the weight", lambda: http(url + "/weights")[0]["role"] == "kept")
            self.assertEqual(user_of(old), user)

    def test_discovery(self):
        masters, vip = f"TEPUI_MASTER={self.ip}:5050", self.ip.rsplit(".", 1)[0] + ".14"
        config = self.dir / "dns.json"
        config.write_text(json.dumps({"httpListener": self.ip, "httpport": 8124, "externalon": False}, indent=2))
        # As on a host, ports below 1024 need a capability.
        low_ports = ["--sysctl=net.ipv4.ip_unprivileged_port_start=1024"]
        dns = self.start("dns", "dns", "--config=/dns.json", env=masters, options=[f"--volume={config}:/dns.json"])
        plain = [self.start(f"plain-{it}", it, env=masters, options=low_ports, network=PREFIX) for it in ("dns", "lb")]
        balancers = []
        for priority in (101, 100):
            env = f"{masters}\nKEEPALIVED_VIRTUAL_IP={vip}\nKEEPALIVED_INTERFACE=eth0\nKEEPALIVED_PRIORITY={priority}\nKEEPALIVED_PASSWORD=a"
            balancers.append(
                self.start(f"lb-{priority}", "lb", env=env, options=["--init", "--cap-add=NET_ADMIN"], network=PREFIX)
            )
        # Stands in for Consul: it only accepts connections.
        server = self.enterContext(socket.create_server((self.gateway, 0)))
        consul = self.start(
            "consul", "consul", env=f"{masters}\nCONSUL_HTTP_ADDR={self.gateway}:{server.getsockname()[1]}"
        )

        def check(container, component):
            return run("docker", "exec", container, "/usr/libexec/tepui/healthcheck", component, check=False)

        wait_for("a check without a table", lambda: "503" in check(dns, "dns"))
        wait_for("a check without a master", lambda: "a master" in check(consul, "consul"))
        self.start("master", "master", f"--ip={self.ip}")
        wait_healthy(dns, consul, *plain, *balancers)
        self.assertEqual([user_of(it) for it in (consul, *plain, *balancers)], [65532] * 5)
        for holder in balancers:
            wait_for("the virtual IP", lambda it=holder: f" {vip}/" in run("docker", "exec", it, "ip", "address"))
            wait_for("the balancer", lambda: http(f"http://{vip}:9090/_haproxy_health_check") is not None)
            run("docker", "stop", holder)


if __name__ == "__main__":
    unittest.main()
