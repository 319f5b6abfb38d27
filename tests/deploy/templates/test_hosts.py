"""The templates' Ansible steps on one master, one agent and one balancer. Each host runs Ansible on itself."""

import hashlib
import ipaddress
import json
import os
import subprocess
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml
from test_templates import DEPLOY, heat_steps, tosca_steps

ROOT = DEPLOY.parent
ANSIBLE = Path(os.environ["ANSIBLE_BIN"])
NETWORK = f"templates-{os.getpid()}"
COLLECTION = yaml.safe_load((DEPLOY / "tosca/types.yaml").read_text())["dsl_definitions"]["artifacts"]["collection"][
    "file"
]


def run(*command, stdin=None, check=True):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=1500, check=False)
    assert not check or done.returncode == 0, f"{command}: {done.stdout[-4000:]}{done.stderr}"
    return done.stdout.strip()


def sh(group, script, check=True):
    return run("docker", "exec", "-e", "LANG=C.UTF-8", f"{NETWORK}-{group}", "sh", "-ec", script, check=check)


def write(group, path, text):
    run("docker", "exec", "-i", f"{NETWORK}-{group}", "install", "-m", "700", "/dev/stdin", path, stdin=text)


def wait_for(what, condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)


class Steps(unittest.TestCase):
    def setUp(self):
        self.addCleanup(run, ROOT / "tests/deploy/hosts.sh", "down", NETWORK)
        self.addresses = {}
        for group in ["master", "agent", "balancer"]:
            self.addresses[group] = run(ROOT / "tests/deploy/hosts.sh", "up", NETWORK, f"{NETWORK}-{group}").split()[1:]
            run("docker", "cp", next(ANSIBLE.parent.glob("lib/*/site-packages")), f"{NETWORK}-{group}:/opt/ansible")
            for tool in ["playbook", "galaxy"]:
                write(
                    group,
                    f"/usr/local/bin/ansible-{tool}",
                    f'#!/bin/sh\nPYTHONPATH=/opt/ansible exec python3 -m ansible {tool} "$@"',
                )

        work = Path(self.enterContext(tempfile.TemporaryDirectory()))
        run(ANSIBLE / "ansible-galaxy", "collection", "build", "--output-path", work, DEPLOY / "ansible")
        [package] = (ROOT / "target/dist").glob("tepui_*.deb")
        consul = Path(os.environ["CONSUL"])
        for file in [work / COLLECTION, package, consul]:
            run("docker", "cp", "-L", file, f"{NETWORK}-master:/opt/")
        sh("master", "systemd-run python3 -m http.server 8000 --directory /opt")
        files = f"http://{self.addresses['master'][0]}:8000"
        wait_for("the file server", lambda: sh("agent", f"curl -s {files}", check=False))

        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", work / "ca.key"]
        certificate = run("openssl", "req", "-x509", *key, "-subj", "/CN=Tepui CA", "-addext", "keyUsage=keyCertSign")
        write("agent", "/root/ca.pem", certificate)
        self.collection_url = f"{files}/{COLLECTION}"
        self.inputs = {
            "package_url": f"{files}/{package.name}",
            "ca_certificate": certificate,
            "ca_key": (work / "ca.key").read_text(),
        }
        checksum = hashlib.sha256(consul.read_bytes()).hexdigest()
        self.inputs["role_variables"] = {
            "consul_url": f"{files}/{consul.name}",
            "consul_checksum": f"sha256:{checksum}",
        }

    def set_passwords(self, text):
        for name in ["mesos", "marathon", "chronos"]:
            self.inputs[f"{name}_password"] = name + text
            write("agent", f"/root/{name}", name + text)

    def apply(self, steps):
        """Runs the master's steps and then the others', with the command line of Heat's ansible hook."""

        def on(host):
            for _, playbook, variables in (step for step in steps if step[0] == host):
                write(host, "/root/playbook.yml", playbook)
                write(host, "/root/variables.json", json.dumps(variables))
                output = sh(
                    host, "ansible-playbook -i localhost, /root/playbook.yml --extra-vars @/root/variables.json 2>&1"
                )
                self.assertNotRegex(output, r"\$HOME|PRIVATE KEY")

        on("master")
        with ThreadPoolExecutor() as pool:
            list(pool.map(on, ["agent", "balancer"]))

    def check_cluster(self, entry):
        """Uses the cluster through `entry`, an address of the balancer."""

        def status(url, password_file=None):
            login = f'-u "admin:$(cat /root/{password_file})"' if password_file else ""
            return sh(
                "agent",
                f"curl -s -m 5 -o /dev/null -w '%{{http_code}}' --cacert /root/ca.pem {login} {url}",
                check=False,
            )

        for name, path in [
            ("mesos", "5050/flags"),
            ("marathon", "8443/v2/apps"),
            ("chronos", "4443/v1/scheduler/jobs"),
        ]:
            url = f"https://{entry}:{path}"
            wait_for(url, lambda url=url, name=name: status(url, name) == "200")
            self.assertEqual(status(url), "401")
        self.assertEqual(status(f"https://{self.addresses['agent'][0]}:5051/flags"), "401")
        tepui = f"timeout 120 tepui --master=https://{entry}:5050 --tls_ca_file=/root/ca.pem --principal=admin --secret_file=/root/mesos"
        self.assertEqual(sh("agent", f"{tepui} run -- echo hello"), "hello")

        app = {"id": "web", "cmd": "python3 -m http.server $PORT0", "cpus": 0.1, "portDefinitions": [{"port": 10001}]}
        write("agent", "/root/app.json", json.dumps(app | {"labels": {"HAPROXY_GROUP": "external"}}))
        post = f"-H 'Content-Type: application/json' -d @/root/app.json https://{entry}:8443/v2/apps"
        self.assertEqual(status(post, "marathon"), "201")
        wait_for("the app behind the balancer", lambda: status(f"http://{entry}:10001/") == "200")
        wait_for("the app's Consul name", lambda: sh("balancer", "getent hosts web.service.consul", check=False))

    def test_heat(self):
        self.set_passwords(""" "'$HOME %s # {{ x }} \\n é""")
        virtual_ip = str(ipaddress.ip_address(self.addresses["balancer"][0]) + 100)
        self.apply(list(heat_steps(self.inputs | {"collection_url": self.collection_url}, self.addresses, virtual_ip)))
        self.check_cluster(virtual_ip)

    def test_tosca(self):
        self.set_passwords(" '$HOME %s # é")
        for group in self.addresses:
            sh(group, f"ansible-galaxy collection install {self.collection_url}")
        # INDIGO's Infrastructure Manager passes inputs as variables of the play.
        steps = []
        for group, playbook, variables in tosca_steps(self.inputs, self.addresses):
            [play] = yaml.safe_load(playbook)
            steps.append((group, yaml.safe_dump([play | {"vars": play["vars"] | variables}]), {}))
        self.apply(steps)
        self.check_cluster(self.addresses["balancer"][0])


if __name__ == "__main__":
    unittest.main()
