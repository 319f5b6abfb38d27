"""The formula under real Salt. The hosts run the Salt of this interpreter's environment with their own Python."""

import json
import os
import subprocess
import sysconfig
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
NETWORK = f"salt-{os.getpid()}"
PASSWORD = """a"b'c $HOME %s # // {{ x }} \\n é"""
MINION = {
    "file_client": "local",
    "enable_fqdns_grains": False,
    "enable_gpu_grains": False,
    "metadata_server_grains": False,
}


def run(*command, stdin=None, check=True):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=900, check=False)
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def wait_for(what, condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)


def certificates(address, ca):
    """The `tls` pillar for an address. Creates the CA, whose files start with `ca`, on first use."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    if not Path(f"{ca}.pem").exists():
        run(*new, "-subj", "/CN=CA", "-keyout", f"{ca}.key", "-out", f"{ca}.pem")
    extensions = ["-addext", f"subjectAltName=IP:{address}", "-addext", "basicConstraints=CA:FALSE"]
    cert = run(
        *new, "-subj", f"/CN={address}", *extensions, "-CA", f"{ca}.pem", "-CAkey", f"{ca}.key", "-keyout", f"{ca}.host"
    )
    return {"ca": Path(f"{ca}.pem").read_text(), "cert": cert, "key": Path(f"{ca}.host").read_text()}


class Host:
    def __init__(self, name):
        self.name, self.address = run(ROOT / "tests/deploy/hosts.sh", "up", NETWORK, f"{NETWORK}-{name}").split()
        [package] = (ROOT / "target/dist").glob("tepui_*.deb")
        run("docker", "cp", sysconfig.get_path("purelib"), f"{self.name}:/opt/salt")
        run("docker", "cp", ROOT / "deploy/salt", f"{self.name}:/srv/salt")
        run("docker", "cp", package, f"{self.name}:/srv/salt/tepui.deb")
        self.write("/etc/salt/minion", json.dumps(MINION | {"id": name}))
        self.write("/srv/pillar/top.sls", "base: {'*': [tepui]}")
        self.write("/root/password", PASSWORD)

    def sh(self, script, check=True):
        return run("docker", "exec", self.name, "sh", "-ec", script, check=check)

    def write(self, path, text):
        run("docker", "exec", "-i", self.name, "install", "-D", "-m", "600", "/dev/stdin", path, stdin=text)

    def salt(self, states, pillar):
        """The result of each state by its ID, or the text of a rendering error."""
        self.write(
            "/srv/pillar/tepui.sls", "#!json\n" + json.dumps({"tepui": {"package": "salt://tepui.deb"} | pillar})
        )
        salt_call = "PYTHONPATH=/opt/salt python3 -c 'from salt.scripts import salt_call; salt_call()'"
        output = self.sh(f"{salt_call} --local --out=json state.apply {states} 2>>/root/salt.log", check=False)
        assert "$HOME" not in output + self.sh("cat /root/salt.log"), "Salt printed a password"
        assert "tepui-join." not in output + self.sh("cat /root/salt.log"), "Salt printed a join token"
        results = json.loads(output)["local"]
        return {it["__id__"]: it for it in results.values()} if isinstance(results, dict) else str(results)

    def apply(self, states, pillar):
        """The IDs of the states that changed something."""
        results = self.salt(states, pillar)
        assert isinstance(results, dict), results
        assert not (failed := [it for it in results.values() if not it["result"]]), failed
        return {name for name, it in results.items() if it["changes"]}

    def status(self, url, options=""):
        return self.sh(f"curl -s -m 5 -o /dev/null -w '%{{http_code}}' {options} {url}", check=False)


class Formula(unittest.TestCase):
    def setUp(self):
        self.addCleanup(run, ROOT / "tests/deploy/hosts.sh", "down", NETWORK)

    def test_one_node(self):
        node = Host("node")
        self.assertIn("pillar tepui:operators:", node.salt("tepui", {"masters": [node.address]}))
        self.assertIn("tepui-master", node.apply("tepui", {"master": {"cluster": "first"}}))
        self.assertEqual(node.apply("tepui", {"master": {"cluster": "first"}}), set())
        self.assertEqual(node.sh("timeout 120 tepui run -- echo hello"), "hello")
        for port in [5050, 5051, 8080, 4400]:
            self.assertEqual(node.status(f"http://127.0.0.1:{port}/metrics"), "200")
            self.assertEqual(node.status(f"http://{node.address}:{port}/metrics"), "000")

        pid = "systemctl show -p MainPID tepui-master"
        before = node.sh(pid)
        check = node.salt("tepui.master", {"master": {"offer_timeout": "soon"}})["tepui-master-check"]
        self.assertFalse(check["result"])
        self.assertIn("offer_timeout", str(check["changes"]))
        self.assertEqual(node.sh(pid), before)
        self.assertEqual(node.apply("tepui", {}), {"/etc/tepui-master", "tepui-master"})
        self.assertNotIn("first", node.sh("curl -sf http://127.0.0.1:5050/flags"))

    def test_init_and_join(self):
        first, second, agent = (Host(name) for name in ["m1", "m2", "agent"])
        name = """a "b" 'c' $d `e` \\f"""
        pillar = {"join": True, "masters": [first.address, second.address]}
        pillar |= {"master": {"cluster": name}, "agent": {"attributes": "rack:r1"}}

        def with_token(component):
            return pillar | {"join_token": first.sh(f"tepui host token create {component} --expires 1h").split()[-1]}

        self.assertLess({"tepui-master-join", "tepui-agent-join"}, first.apply("tepui", pillar))
        swapped = pillar | {"masters": [second.address, first.address]}
        self.assertIn("no second cluster", str(second.salt("tepui.master", swapped)))
        self.assertIn("pillar tepui:join_token:", str(agent.salt("tepui.agent", pillar)))
        second.apply("tepui.master", with_token("master"))
        agent.apply("tepui.agent", with_token("agent"))
        for host, states in [(first, "tepui"), (second, "tepui.master"), (agent, "tepui.agent")]:
            self.assertEqual(host.apply(states, pillar), set())
        self.assertEqual(second.sh("tepui master list").count(" connected "), 2)
        self.assertEqual(second.sh("timeout 120 tepui run -- echo hello"), "hello")

        def state():
            identity = "--cacert /etc/tepui/ca.pem --cert /etc/tepui/host/operator.pem --key /etc/tepui/host/operator.key"
            return json.loads(first.sh(f"curl -fsSL {identity} https://{first.address}:5050/state"))

        def racks():
            return sorted(it["attributes"]["rack"] for it in state()["slaves"])

        self.assertEqual((state()["cluster"], racks()), (name, ["r1", "r1"]))
        pid = "systemctl show -p MainPID tepui-agent"
        before = agent.sh(pid)
        self.assertIn("pillar tepui:join: set it to true", agent.salt("tepui.agent", {}))
        for flag in ["no_such_flag", "gc_delay"]:
            check = agent.salt("tepui.agent", pillar | {"agent": {flag: "soon"}})["tepui-agent-check"]
            self.assertIn(flag, str(check["changes"]).lower())
        self.assertEqual(agent.sh(pid), before)
        agent.apply("tepui.agent", pillar | {"agent": {"attributes": "rack:r2"}})
        wait_for("the new attribute", lambda: racks() == ["r1", "r2"])

    def test_cluster_with_tls_and_firewalld(self):
        *masters, agent = hosts = [Host(name) for name in ["m1", "m2", "m3", "agent"]]
        authorities = self.enterContext(tempfile.TemporaryDirectory())
        plan = {}
        for host in hosts:
            pillar = {"masters": [it.address for it in masters], "operators": {"admin": PASSWORD}}
            pillar["tls"] = certificates(host.address, f"{authorities}/ca")
            if host is agent:
                plan[host] = "tepui.agent", pillar | {"secrets": {"agent": PASSWORD}, "docker_package": "docker.io"}
            else:
                pillar["secrets"] = dict.fromkeys(["agent", "marathon", "chronos"], PASSWORD)
                pillar["peer_tls"] = certificates(host.address, f"{authorities}/peers")
                pillar["teams"] = True
                plan[host] = "tepui.master,tepui.marathon,tepui.chronos", pillar
        agent.write("/root/ca.pem", pillar["tls"]["ca"])
        first = masters[0]
        first.sh(
            "apt-get install -y -qq --no-install-recommends firewalld; systemctl start firewalld; firewall-cmd --state"
        )
        first.sh("systemd-run python3 -m http.server 9999 --directory /run/lock")
        wait_for("a server outside the formula", lambda: first.status("http://127.0.0.1:9999/") == "200")

        with ThreadPoolExecutor() as pool:
            self.assertTrue(all(pool.map(lambda host: host.apply(*plan[host]), hosts)))
            self.assertEqual(list(pool.map(lambda host: host.apply(*plan[host]), hosts)), [set()] * 4)

        addresses = ",".join(f"https://{it.address}:5050" for it in masters)
        tepui = f"timeout 120 tepui --master={addresses} --tls_ca_file=/root/ca.pem --principal=admin --secret_file=/root/password"
        self.assertEqual(agent.sh(f"{tepui} run -- echo hello"), "hello")
        self.assertEqual(agent.sh(f"{tepui} auth whoami"), "admin (cluster: operator)")
        self.assertEqual(agent.sh(f"{tepui} master list").count(" connected "), 3)
        wait_for("both schedulers", lambda: {"marathon", "chronos"} <= set(agent.sh(f"{tepui} frameworks").split()))
        for host, path in [
            (first, "5050/flags"),
            (agent, "5051/flags"),
            (first, "8080/v2/apps"),
            (first, "4400/v1/scheduler/jobs"),
        ]:
            url = f"https://{host.address}:{path}"
            self.assertEqual(agent.status(url, "--cacert /root/ca.pem"), "401", url)
            self.assertEqual(
                agent.status(url, '--cacert /root/ca.pem -L --location-trusted -u "admin:$(cat /root/password)"'),
                "401" if host is agent else "200",
                url,
            )
        self.assertEqual(agent.status(f"http://{first.address}:9999/"), "000", "firewalld filters nothing")
        self.assertIn("tepui-master", first.sh("firewall-cmd --permanent --list-services"))


if __name__ == "__main__":
    unittest.main()
