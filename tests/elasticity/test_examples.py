"""The protocol of the example providers, and the configurations that the Ansible role and the TOSCA playbook write."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tomllib
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import harness
import yaml
from harness import BIN, EXAMPLES, TOOLS, WORK, run

NODES = [f"workers-{it}3f9a27c1d0e" for it in "abc"]
# What a shell or a template engine would misread.
ATTRIBUTES = "note:it's $(false) `false` \\n"
AGENT = {"master": "127.0.0.1:5050", "resources": "cpus(web):4;mem:8192;ports:[31000-32000]", "attributes": ATTRIBUTES}

OPENSTACK = """
import json, os, re, sys, uuid
from pathlib import Path
servers = Path(os.environ["OS_CLIENT_CONFIG_FILE"]).parent / "servers"
_, _, action, *arguments = sys.argv
flags = dict(it.split("=", 1) for it in arguments if "=" in it)
if action == "create":
    server = {"ID": str(uuid.uuid4()), "Name": arguments[-1], "flags": flags, "data": Path(flags["--user-data"]).read_text()}
    (servers.parent / server["ID"]).write_text(json.dumps(server))
    (servers.parent / server["ID"]).rename(servers / server["ID"])
    sys.exit("No valid host was found" if flags["--flavor"] == "huge" else 0)
elif action == "list":
    found = [json.loads(it.read_text()) for it in servers.iterdir()]
    print(json.dumps([it for it in found if re.search(flags["--name"], it["Name"])]))
else:
    (servers / arguments[0]).unlink()
"""

TERRAFORM = """
variable "name" { type = string }
variable "user_data" { type = string }
variable "servers" { type = string }
resource "terraform_data" "node" {
  input = "${var.servers}/${var.name}"
  provisioner "local-exec" {
    command     = "printf %s \\"$DATA\\" >${self.input}; while [ -e hold ]; do sleep 0.1; done"
    environment = { DATA = var.user_data }
  }
  provisioner "local-exec" {
    when    = destroy
    command = "rm ${self.input}"
  }
}
"""

# Records what the real Ansible would run the real playbook on, and with which variables.
ANSIBLE_PLAYBOOK = """
import json, os, subprocess, sys
tools, calls = os.environ["ANSIBLE_BIN"], os.environ["CALLS"]
hosts = subprocess.check_output([tools + "/ansible-playbook", "--list-hosts", *sys.argv[1:]], text=True)
inventory = json.loads(subprocess.check_output([tools + "/ansible-inventory", "--list", *sys.argv[1:3]]))
host = inventory["mesos_slaves"]["hosts"][-1]
debug = [tools + "/ansible", *sys.argv[1:3], host, "--module-name=debug", "--args=var=inventory_dir"]
directory = subprocess.check_output(debug, text=True)
with open(f"{calls}/{sys.argv[-2]}", "w") as record:
    json.dump({"hosts": hosts, "inventory": inventory, "directory": directory, "playbook": sys.argv[-1]}, record)
"""


def setUpModule() -> None:
    (WORK / "collections/ansible_collections/tepui").mkdir(parents=True)
    (WORK / "collections/ansible_collections/tepui/cluster").symlink_to(EXAMPLES.parent / "ansible")
    (WORK / "mocks").mkdir()
    ansible = Path(sys.executable).parent
    os.environ.update(ANSIBLE_COLLECTIONS_PATH=f"{WORK}/collections", ANSIBLE_BIN=str(ansible))
    os.environ["PATH"] = f"{WORK}/mocks:{os.environ['PATH']}"
    for name, code in {"openstack": OPENSTACK, "ansible-playbook": ANSIBLE_PLAYBOOK}.items():
        (WORK / "mocks" / name).write_text(f"#!{sys.executable}\n{code}")
        (WORK / "mocks" / name).chmod(0o755)


class Provider:
    """Calls an example as its configuration file says, with some parameters replaced."""

    def __init__(self, name: str, **parameters: Any) -> None:
        text = (EXAMPLES / f"{name}.toml").read_text().replace("/usr/share/tepui/autoscaler", f"{WORK.parent}/examples")
        self.table = tomllib.loads(text)["pools"][0]["provider"]
        self.parameters = self.table["parameters"] | parameters

    def call(self, action: str, **fields: str) -> str:
        request = {"action": action, "pool": "workers", "parameters": self.parameters} | fields
        return run(*self.table[action], stdin=json.dumps(request))

    def create(self, node: str) -> None:
        self.call("create", node=node, region="north", zone="a", **AGENT)

    def names(self) -> list[str]:
        return [it["name"] for it in json.loads(self.call("list"))["nodes"]]


class Examples(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = WORK / self.id().rpartition(".")[2]
        self.servers = self.directory / "servers"
        self.servers.mkdir(parents=True)

    def create_in_parallel(self, provider: Provider) -> None:
        self.assertEqual(provider.names(), [])
        with ThreadPoolExecutor() as pool:
            list(pool.map(provider.create, NODES))
        self.assertEqual(provider.names(), NODES)

    def delete_twice(self, provider: Provider) -> None:
        for _ in range(2):
            provider.call("delete", node=NODES[0])
            self.assertEqual(provider.names(), NODES[1:])

    def check_flags(self, flags: dict[str, str]) -> None:
        self.assertLessEqual((AGENT | {"ephemeral": "true"}).items(), flags.items())
        self.assertEqual(
            json.loads(flags["domain"]), {"fault_domain": {"region": {"name": "north"}, "zone": {"name": "a"}}}
        )

    def check_user_data(self, script: str) -> None:
        """Runs the script on a directory that stands for /etc, with a systemctl that only prints."""
        script = 'systemctl() { echo "$@"; }\n' + script.replace("/etc/", f"{self.directory}/etc/")
        self.assertEqual(run("sh", stdin=script), "daemon-reload\nenable --now tepui-agent\n")
        [drop_in] = self.directory.glob("etc/systemd/system/tepui-agent.service.d/*.conf")
        self.assertEqual(drop_in.read_text(), "[Service]\nRestart=on-failure\n")
        self.assertIn("accounts.json", (self.directory / "etc/tepui-agent/http_credentials").read_text())
        self.check_flags(
            {it.name: it.read_text().rstrip("\n") for it in (self.directory / "etc/tepui-agent").iterdir()}
        )

    def test_the_configurations_are_valid(self) -> None:
        files = list(EXAMPLES.glob("*.toml"))
        self.assertEqual(len(files), 4)
        for file in files:
            run("tepui", "autoscaler", f"--config={file}", "--check")

    def test_openstack(self) -> None:
        provider = Provider("openstack", clouds_file=f"{self.directory}/clouds.yaml")
        (self.servers / "1").write_text('{"ID": "1", "Name": "workers-database", "flags": {}}')
        self.create_in_parallel(provider)
        server = json.loads(next(self.servers.glob("*-*")).read_text())
        self.assertEqual(server["flags"]["--image"], "tepui-agent")
        self.check_user_data(server["data"])
        self.delete_twice(provider)
        self.assertEqual(len(list(self.servers.iterdir())), 3)

        provider.parameters["create_flags"] = ["--flavor=huge"]
        with self.assertRaisesRegex(AssertionError, "No valid host was found"):
            provider.create(NODES[0])
        self.assertEqual(provider.names(), NODES)
        del provider.parameters["cloud"]
        with self.assertRaisesRegex(AssertionError, "pool workers: set cloud in provider.parameters"):
            provider.names()

    def test_terraform(self) -> None:
        (self.directory / "main.tf").write_text(TERRAFORM)
        run("terraform", f"-chdir={self.directory}", "init")
        provider = Provider("terraform", directory=str(self.directory), variables={"servers": str(self.servers)})
        self.create_in_parallel(provider)
        self.check_user_data((self.servers / NODES[0]).read_text())
        self.delete_twice(provider)
        self.assertEqual(sorted(it.name for it in self.servers.iterdir()), NODES[1:])

        # The autoscaler kills a command's process group when it stops.
        (self.directory / "hold").touch()
        request = {"action": "create", "pool": "workers", "parameters": provider.parameters, "node": NODES[0]} | AGENT
        with subprocess.Popen(provider.table["create"], stdin=subprocess.PIPE, start_new_session=True) as process:
            process.stdin.write(json.dumps(request).encode())
            process.stdin.close()
            harness.wait_for("a server is being created", (self.servers / NODES[0]).exists)
            os.killpg(process.pid, signal.SIGKILL)
        self.assertEqual(provider.names(), NODES)
        (self.directory / "hold").unlink()
        self.delete_twice(provider)
        self.assertEqual(sorted(it.name for it in self.servers.iterdir()), NODES[1:])

    def test_the_terraform_module_is_valid(self) -> None:
        shutil.copy(EXAMPLES / "terraform/main.tf", self.directory)
        # conda-forge has the provider under its former name.
        mirror = self.directory / "mirror"
        shutil.copytree(
            TOOLS / "terraform/plugins/registry.terraform.io/hashicorp",
            mirror / "registry.terraform.io/terraform-provider-openstack",
        )
        run("terraform", f"-chdir={self.directory}", "init", f"-plugin-dir={mirror}")
        run("terraform", f"-chdir={self.directory}", "validate")

    def test_ansible(self) -> None:
        os.environ["CALLS"] = str(self.servers)
        inventory = str(EXAMPLES.parent / "ansible/examples/inventory.ini")
        provider = Provider("ansible", inventory=inventory, state_dir=f"{self.directory}/hosts")
        self.create_in_parallel(provider)
        for host in provider.parameters["hosts"]:
            call = json.loads((self.servers / f"--limit={host}").read_text())
            self.assertEqual(call["playbook"], "tepui.cluster.add_hosts")
            self.assertEqual({it for it in call["hosts"].split() if it.startswith("10.")}, {host})
            self.assertIn(host, call["inventory"]["mesos_slaves"]["hosts"])
            self.assertIn(f'"{Path(inventory).parent}"', call["directory"])
            self.check_flags(call["inventory"]["_meta"]["hostvars"][host]["mesos_slave_flags"])
        with self.assertRaisesRegex(AssertionError, "all hosts are in use"):
            provider.create("workers-d3f9a27c1d0e")

        [host] = [it.name for it in (self.directory / "hosts").iterdir() if it.read_text() == NODES[0]]
        self.delete_twice(provider)
        [removal] = self.servers.glob("--extra-vars=*")
        self.assertEqual(removal.name, f"--extra-vars=remove_hosts={host}")
        self.assertEqual(json.loads(removal.read_text())["playbook"], "tepui.cluster.remove_hosts")
        provider.create(NODES[0])
        self.assertEqual((self.directory / "hosts" / host).read_text(), NODES[0])

    def configure(self, variables: dict[str, Any], before: list[Any]) -> Any:
        """Runs tasks, and then the role's rendering and check. Returns the configuration and the providers' files."""
        output = self.directory / "output.json"
        tasks = [
            *before,
            {"import_role": {"name": "tepui.cluster.autoscaler", "tasks_from": "configuration"}},
            {"copy": {"content": "{{ [autoscaler_configuration, autoscaler_files] | to_json }}", "dest": str(output)}},
        ]
        playbook = self.directory / "playbook.json"
        playbook.write_text(json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": tasks}]))
        variables = variables | {"tepui_prepared": True, "tepui_cli": str(BIN / "tepui")}
        run(Path(sys.executable).parent / "ansible-playbook", f"--extra-vars={json.dumps(variables)}", playbook)
        text, files = json.loads(output.read_text())
        return tomllib.loads(text), files

    def test_the_role_writes_what_it_is_given_unless_it_is_invalid(self) -> None:
        [pool] = tomllib.loads((EXAMPLES / "terraform.toml").read_text())["pools"]
        pool["provider"]["parameters"]["a b"] = {"text": 'é "\n\\', "list": [1, 0.5, True, [], {}]}
        spare = [{"count": 2, "cpus": 0.5, "mem": 256, "constraints": [["hostname", "UNIQUE"]]}]
        configuration, _ = self.configure({"autoscaler_pools": [pool], "autoscaler_spare": spare}, [])
        self.assertEqual(configuration, {"pools": [pool], "spare": spare})
        with self.assertRaisesRegex(AssertionError, "(?s)FAILED.*stderr.*maximum"):
            self.configure({"autoscaler_pools": [pool | {"maximum": 1}]}, [])

    def test_the_tosca_playbook_describes_a_valid_pool(self) -> None:
        tasks = yaml.safe_load((EXAMPLES.parent / "tosca/node.yml").read_text())[0]["tasks"]
        agent = {
            "tepui_package": "https://files.invalid/a.deb",
            "tepui_ca_certificate": "C\nA",
            "tepui_ca_key": "K\nEY",
        }
        agent |= {
            "tepui_gossip_secret": "g",
            "tepui_agent_secret": "a",
            "enable_consul_sd": True,
            "mesos_username": "admin",
        }
        agent |= {
            "mesos_masters_list": ["127.0.0.1"],
            "role_variables": {"docker_bridge_mtu": 1400},
            "node_role": "agent",
        }
        elastic = {"resources": "cpus:4;mem:7168", "min": 1, "max": "10", "server_flags": ["--image=debian"]}
        elastic |= {"cloud": {"auth": {"password": "p"}}, "spare": [], "playbook_url": "U 1", "collection_url": "U 2"}
        variables = agent | {f"elastic_{name}": it for name, it in elastic.items()} | {"node_role": "autoscaler"}
        variables["role_variables"] = agent["role_variables"] | {"autoscaler_port": 4501}
        configuration, files = self.configure(variables, [it for it in tasks if "pool" in it["name"]])
        self.assertEqual(configuration["pools"][0]["max"], 10)
        self.assertEqual(yaml.safe_load(files["clouds.yaml"]), {"clouds": {"openstack": elastic["cloud"]}})

        # What a new server would pass to node.yml.
        [line] = [it for it in files["setup.sh"].splitlines() if it.endswith(">inputs.json")]
        subprocess.run(["sh", "-n"], input=files["setup.sh"], text=True, check=True)
        self.assertEqual(json.loads(run("sh", "-c", line.removesuffix(">inputs.json"))), agent)


if __name__ == "__main__":
    harness.main()
