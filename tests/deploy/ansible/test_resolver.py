"""Applies the resolver's tasks next to a site's own settings of systemd-resolved. resolver.sh provides the namespaces."""

import json
import os
import shutil
import subprocess
import sys
import unittest
from pathlib import Path

from rig import CHECKOUT
from rig.commands import run
from rig.waiting import wait_until

HOME = Path.home()
RESOLVED = Path(os.environ["RESOLVED"])
COLLECTION = CHECKOUT / "deploy/ansible"
INSPECT = COLLECTION / "roles/common/files/inspect-host.sh"
DROP_INS = Path("/etc/systemd/resolved.conf.d")
MASTER, SITE = "127.0.0.2", "127.0.0.3"
# Stands in for systemd, which does not run in the namespaces.
SYSTEMCTL = """#!/bin/sh
for unit; do :; done
file=/run/$unit.pid
case $1 in
is-active) [ -e "$file" ] ;;
show) printf 'LoadState=loaded\\nActiveState=active\\n' ;;
restart)
    [ ! -e "$file" ] || { pid=$(cat "$file"); kill "$pid"; while [ -e "/proc/$pid" ]; do sleep 0.1; done; }
    [ "$unit" = systemd-resolved ] || exec sh -c "$(sed -n '/^ExecStart=/,/[^\\\\]$/p' "/etc/systemd/system/$unit.service" | sed 's/^ExecStart=//')"
    LD_LIBRARY_PATH=$(echo "$RESOLVED"/usr/lib/*/systemd) "$(find "$RESOLVED" -type f -name "$unit" -perm -100)" >>~/resolved.log 2>&1 &
    echo $! >"$file"
    ;;
esac
"""


def resolves(name):
    return subprocess.run(["getent", "ahostsv4", name], capture_output=True, check=False).returncode == 0


def setUpModule():
    (HOME / "bin").mkdir()
    (HOME / "bin/systemctl").write_text(SYSTEMCTL)
    (HOME / "bin/systemctl").chmod(0o755)
    os.environ["PATH"] = f"{HOME}/bin:{os.environ['PATH']}"
    shutil.copytree(COLLECTION, HOME / ".ansible/collections/ansible_collections/tepui/cluster")
    with open("/etc/passwd", "a") as users:
        users.write("systemd-resolve:x:990:990::/:/bin/false\n")
    Path("/etc/resolv.conf").unlink(missing_ok=True)
    Path("/etc/resolv.conf").write_text("nameserver 127.0.0.53\n")
    Path("/etc/nsswitch.conf").write_text("hosts: dns\n")
    Path("/etc/systemd/resolved.conf").write_text("[Resolve]\nLLMNR=no\nMulticastDNS=no\nFallbackDNS=\n")
    Path("/run/systemd").mkdir()


class Resolver(unittest.TestCase):
    def setUp(self):
        shutil.rmtree(DROP_INS, ignore_errors=True)
        DROP_INS.mkdir()

    def serve(self, address, port, name):
        """Starts a name server that knows one name, and answers NXDOMAIN for the others."""
        flags = ["--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--bind-interfaces", "--address=/#/"]
        flags += [f"--listen-address={address}", f"--port={port}", f"--host-record={name},192.0.2.1"]
        server = subprocess.Popen(["dnsmasq", "--keep-in-foreground", *flags])
        self.addCleanup(server.wait)
        self.addCleanup(server.kill)
        wait_until("the name server listens", lambda: f"{address}:{port} " in run("ss", "-lnt"))

    def configure(self, name, settings):
        (DROP_INS / name).write_text(f"[Resolve]\n{settings}\n")

    def play(self, *files, status=0):
        tasks = [{"import_role": {"name": "tepui.cluster.common", "tasks_from": it}} for it in files]
        variables = {"tepui_host": json.loads(run("sh", INSPECT)), "tepui_masters": [MASTER], "tepui_address": MASTER}
        variables["ansible_python_interpreter"] = sys.executable
        (HOME / "play.yml").write_text(json.dumps([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
        command = ["ansible-playbook", "-i", "host,", "-c", "local", "-e", json.dumps(variables), HOME / "play.yml"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, status, result.stdout + result.stderr)
        return result.stdout

    def test_global_servers_keep_their_names_and_do_not_hide_the_cluster(self):
        self.serve(SITE, 53, "www.site.test")
        self.serve(MASTER, 8053, "leader.mesos")
        self.configure("site.conf", f"DNS={SITE}")
        self.configure("tepui.conf", "DNS=127.0.0.1\nDomains=~consul ~mesos")
        self.configure("upstream.conf", f"DNS={SITE}:53#ns.site.test")
        run("systemctl", "restart", "systemd-resolved")
        wait_until("the site's name resolves", lambda: resolves("www.site.test"))
        self.assertIn("does not resolve leader.mesos", self.play("check_resolver", status=2))

        self.play("resolver", "check_resolver")
        self.assertTrue(resolves("leader.mesos") and resolves("www.site.test"))
        servers = [it for it in Path("/run/systemd/resolve/resolv.conf").read_text().splitlines() if it.startswith("nameserver")]
        self.assertEqual(servers, ["nameserver 127.0.0.1"])
        self.assertIn("changed=0", self.play("resolver"))

    def test_check_passes_without_dns_on_the_masters(self):
        self.assertIn("failed=0", self.play("check_resolver"))

    def test_servers_that_dnsmasq_takes_over(self):
        for settings, servers in [
            ("#DNS=192.0.2.1", []),
            ("DNS=192.0.2.1\nDNS=\n DNS = 192.0.2.2 \\\n192.0.2.3 typo", ["192.0.2.2", "192.0.2.3"]),
            ("DNS=192.0.2.1:54%eth0#ns.test [2001:db8::1]:54 fe80::1%eth0", ["192.0.2.1#54@eth0", "2001:db8::1#54", "fe80::1@eth0"]),
            ("DNS=192.0.2.1\nDNSOverTLS=no", ["192.0.2.1"]),
            ("DNS=192.0.2.1\nDNSOverTLS=opportunistic", None),
        ]:
            with self.subTest(settings):
                self.configure("site.conf", settings)
                self.assertEqual(json.loads(run("sh", INSPECT))["resolved_servers"], servers)


if __name__ == "__main__":
    unittest.main()
