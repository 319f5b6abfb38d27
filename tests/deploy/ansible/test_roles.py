"""Applies the collection to test hosts. run.sh provides the tools."""

import base64
import json
import os
import re
import shlex
import shutil
import ssl
import tempfile
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from rig import CHECKOUT
from rig.commands import CommandError, run
from rig.controller import VIRTUAL_IP, Controller
from rig.waiting import wait_until

DIST = CHECKOUT / "target/dist"
PASSWORD = "a \"b\" 'c' $d %e #f {{ g }} \\h é"
APP = {
    "id": "/shop/web",
    "cmd": "mkdir /www; echo hello >/www/index.html; exec httpd -f -p 80 -h /www",
    "cpus": 0.1,
    "mem": 32,
    "networks": [{"mode": "container/bridge"}],
    "container": {
        "type": "DOCKER",
        "docker": {"image": "tepui-test:1"},
        "portMappings": [{"containerPort": 80, "servicePort": 10080}],
    },
}


class Cluster(unittest.TestCase):
    def prepare(self, groups, variables):
        home = Path(tempfile.mkdtemp(prefix="tepui-ansible-"))
        self.rig = rig = Controller(f"ansible-{type(self).__name__.lower()}", home)
        rig.remove()
        if not os.environ.get("KEEP"):
            self.addCleanup(shutil.rmtree, home)
            self.addCleanup(rig.remove)
        rig.boot(*sorted({host for hosts in groups.values() for host in hosts}))
        self.secrets = home / ".tepui-secrets"
        variables = variables | {
            "ansible_pipelining": True,
            "ansible_python_interpreter": "/usr/bin/python3",
            "consul_binary": os.environ["CONSUL"],
        }
        inventory = {name: {"hosts": dict.fromkeys(hosts)} for name, hosts in groups.items()}
        inventory["load_balancers"]["vars"] = {"keepalived_virtual_ip": VIRTUAL_IP}
        # `!unsafe` is how an inventory says that braces are text.
        text = json.dumps(inventory | {"all": {"vars": variables}})
        text = text.replace(json.dumps(PASSWORD), "!unsafe " + json.dumps(PASSWORD))
        (home / "inventory.yml").write_text(rig.translate(text))
        rig.shell("ansible-galaxy collection install deploy/ansible")
        rig.shell("cd ~")

    def play(self, playbook, **variables):
        output = self.rig.shell(f"ansible-playbook -i inventory.yml -v {playbook} -e {shlex.quote(json.dumps(variables))}")
        for secret in self.secrets.glob("*.secret"):
            self.assertNotIn(secret.read_text().strip(), output, secret.name)
        self.assertNotIn("PRIVATE KEY", output)
        self.assertNotIn("$d %e", output)
        return output

    def assert_unchanged(self, output):
        self.assertEqual(re.findall(r"^TASK (.*)\n(?:(?!TASK).*\n)*?changed:", output, re.MULTILINE), [])

    def request(self, url, account=None):
        context = ssl.create_default_context(cafile=self.secrets / "ca.pem")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        headers = {"Authorization": "Basic " + base64.b64encode(account.encode()).decode()} if account else {}
        try:
            with opener.open(urllib.request.Request(self.rig.translate(url), headers=headers), timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, ""

    def check_app(self, master, agent):
        """Deploys an app, and reaches it through the virtual IP and by its Consul name."""
        rig = self.rig
        rig.shell(f"docker save tepui-test:1 | ssh {agent} docker load")
        wait_until("the scheduler answers", lambda: rig.on(master, "tepui service list --json"))
        rig.on(master, f"echo {shlex.quote(json.dumps(APP))} | tepui service apply -f - --wait --timeout=2m")
        wait_until("the app is routed", lambda: rig.on(master, f"curl -sSf http://{VIRTUAL_IP}:10080") == "hello")
        wait_until("hosts resolve the app", lambda: agent in rig.on(master, "getent hosts web-shop.service.consul"))
        fetch = "wget -qO- http://marathon-lb-external.service.consul:10080"
        wait_until("tasks resolve names", lambda: rig.on(master, f"tepui exec shop/web -- {fetch}") == "hello")
        self.assertEqual(rig.on(agent, f"docker run --rm tepui-test:1 {fetch}"), "hello")
        rig.on(master, "tepui service logs shop/web && tepui job list")


class Indigo(Cluster):
    def test_playbook_for_the_old_roles(self):
        master, agent, balancer = "10.0.0.11", "10.0.0.21", "10.0.0.31"
        groups = {f"{it}_servers": [master] for it in ("marathon", "zookeeper", "chronos", "consul")}
        groups |= {"mesos_masters": [master], "mesos_slaves": [agent], "load_balancers": [balancer]}
        variables = {f"{it}_username": "admin" for it in ("mesos", "marathon", "chronos")}
        variables |= {"mesos_password": "for mesos", "marathon_password": PASSWORD}
        self.prepare(groups, variables | {"tepui_package": str(next(DIST.glob("*.deb")))})
        playbook = Path(__file__).resolve().with_name("indigo.yml")

        with self.assertRaisesRegex(CommandError, "still changeit"):
            self.play(playbook, mesos_password="changeit")
        self.play(playbook)
        self.check_app(master, agent)
        self.assertIn("172.0.17.1/24", self.rig.on(agent, "ip address show docker0"))
        self.rig.on(master, "test -d /var/lib/mesos/replica && ls /var/log/mesos/*")
        self.assertIn(master, self.rig.on(agent, "getent hosts marathon.service.consul"))

        for url, account in [
            (f"https://{VIRTUAL_IP}:5050/state", "admin:for mesos"),
            (f"https://{VIRTUAL_IP}:8443/v2/apps", f"admin:{PASSWORD}"),
            (f"http://{VIRTUAL_IP}:4400/v1/scheduler/jobs", "admin:12345"),
        ]:
            statuses = [self.request(url, it)[0] for it in (account, None, "admin:admin")]
            self.assertEqual(statuses, [200, 401, 401], url)
        self.assertEqual(self.request(f"https://{agent}:5051/state", "admin:for mesos")[0], 401)
        state = json.loads(self.request(f"https://{master}:5050/state", "admin:for mesos")[1])
        self.assertEqual(state["cluster"], 'Indigo "Cluster" $HOME 100%')
        with self.assertRaises(urllib.error.URLError):
            self.request(f"http://{master}:8500/v1/status/leader")
        client = next(DIST.glob("*/bin/tepui"))
        self.assertIn("shop/web", self.rig.shell(f"XDG_CONFIG_HOME={self.secrets} {client} service list"))

        self.assert_unchanged(self.play(playbook))
        with self.assertRaisesRegex(CommandError, "trusts another CA"):
            self.play(f"{playbook} --limit {agent}", tepui_secrets_dir="other-secrets")
        with self.assertRaisesRegex(CommandError, "no_such_flag"):
            self.play(f"{playbook} --limit {master}", mesos_master_flags={"no_such_flag": 1})
        self.rig.on(master, "! grep -i no_such_flag /etc/default/tepui-master && tepui master list")


class Containers(Cluster):
    def test_three_masters_in_containers(self):
        masters, worker = ["10.0.0.11", "10.0.0.12", "10.0.0.13"], "10.0.0.21"
        groups = {"mesos_masters": masters, "mesos_slaves": [worker], "load_balancers": [worker]}
        groups |= {f"{it}_servers": masters[:1] for it in ("marathon", "chronos", "consul")}
        variables = {"tepui_install_method": "container", "tepui_image_archive": os.environ.get("IMAGES", "images.tar")}
        variables |= {"load_balancer_flags": {"haproxy_consul": "marathon"}}
        self.prepare(groups, variables)
        rig = self.rig
        if "IMAGES" not in os.environ:
            run("env", f"FROM_DIR={next(DIST.glob('*/bin'))}", CHECKOUT / "scripts/images.sh")
            rig.shell("docker save -o images.tar tepui/{master,agent,marathon,chronos,dns,consul,lb}:0.3.0")

        self.play("tepui.cluster.cluster")
        self.check_app(masters[1], worker)
        self.assertIn(worker, rig.on(worker, "getent hosts web.shop.marathon.mesos"))
        rig.on(worker, "! test -e /usr/bin/tepui")
        self.assert_unchanged(self.play("tepui.cluster.cluster"))

        def start_times():
            return [rig.on(it, "systemctl show -P InvocationID tepui-master") for it in masters]

        # A master that does not come back stops the run before the others restart.
        before, playbook = start_times(), "tepui.cluster.cluster --limit mesos_masters"
        with self.assertRaisesRegex(CommandError, "tepui-master does not come up"):
            self.play(playbook, mesos_master_offer_timeout="soon")
        self.assertEqual(start_times()[1:], before[1:])
        # While it is down, the quorum needs both others.
        with self.assertRaisesRegex(CommandError, "would cost the masters their quorum"):
            self.play(f"tepui.cluster.cluster --limit {masters[1]}", mesos_master_offer_timeout="1mins")
        self.assertEqual(start_times()[1:], before[1:])
        self.play(playbook, mesos_master_offer_timeout="1mins")
        operator = "operator:" + (self.secrets / "operator.secret").read_text().strip()
        for master in masters:
            flags = json.loads(self.request(f"https://{master}:5050/flags", operator)[1])["flags"]
            self.assertEqual(flags["offer_timeout"], "1mins")


if __name__ == "__main__":
    unittest.main()
