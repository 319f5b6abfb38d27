"""Validates the templates, and resolves their Ansible steps as an orchestrator would for servers with given addresses.

`addresses` maps master, agent and balancer to lists. A step is (group, playbook, variables).
"""

import logging
import re
import secrets
import unittest
from pathlib import Path
from unittest import mock

import yaml
from heat.common import context, exception, template_format
from heat.engine import environment, node_data, resource, resources, stack, stk_defn, template
from oslo_config import cfg
from toscaparser import functions
from toscaparser.common.exception import ValidationError
from toscaparser.tosca_template import ToscaTemplate

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
TOSCA_GROUPS = {"mesos_master_server": "master", "mesos_slave_server": "agent", "mesos_lb_server": "balancer"}
HEAT_GROUPS = {"mesos_masters": "master", "mesos_slaves": "agent", "loadbalancers": "balancer"}
ELASTIC_INPUTS = {
    "playbook_url": "https://files.invalid/node.yml",
    "collection_url": "https://files.invalid/collection.tar.gz",
    "cloud": {"auth": {"auth_url": "https://cloud.invalid/v3", "application_credential_secret": "CLOUD_SECRET"}},
    "slave_flags": ["--image=debian-12", "--flavor=m1.large", "--network=cluster"],
    "slave_resources": "cpus:4;mem:7168;disk:30000",
}

logging.disable(logging.WARNING)
cfg.CONF([], project="heat", default_config_files=[], default_config_dirs=[])
resources.initialise()
# Only a cloud could say which services it has.
mock.patch.object(resource.Resource, "is_service_available", return_value=(True, None)).start()


def tosca_steps(inputs, addresses, name="cluster.yaml"):
    inputs = {f"{it}_secret": secrets.token_hex(32) for it in ["master", "agent", "balancer", "gossip"]} | inputs
    parsed = ToscaTemplate(str(DEPLOY / "tosca" / name), parsed_params=inputs)

    def resolve(value, node):
        value = functions.get_function(parsed.topology_template, node, value)
        if isinstance(value, functions.GetAttribute):
            return addresses[TOSCA_GROUPS[value.args[0]]]
        return resolve(value.result(), node) if isinstance(value, functions.Function) else value

    for node in parsed.nodetemplates:
        if node.is_derived_from("tosca.nodes.tepui.Node"):
            operation = node.type_definition.interfaces["Standard"]["configure"]
            variables = {name: resolve(value, node) for name, value in operation["inputs"].items()}
            yield (
                TOSCA_GROUPS[node.requirements[0]["host"]],
                (DEPLOY / "tosca" / operation["implementation"]).read_text(),
                variables,
            )


def heat_stack(name, parameters):
    files = {it: (DEPLOY / "heat" / it).read_text() for it in ["cluster.yaml", "server.yaml", "../tosca/node.yml"]}
    parsed = template.Template(template_format.parse(files[name]), files=files, env=environment.Environment(parameters))
    whole = stack.Stack(context.RequestContext(is_admin=True), "test", parsed, strict_validate=False)
    whole.parameters.validate()
    whole.validate(validate_res_tmpl_only=True)
    for one in whole.resources.values():
        one.properties.validate(with_value=False)
    return whole


def heat_steps(parameters, addresses, virtual_ip):
    def create(whole, attributes):
        """Gives each resource its name as its ID, and the attributes that a cloud would."""
        for name in whole.resources:
            data = node_data.NodeData(None, name, None, name, attributes.get(name, {}), "CREATE", "COMPLETE")
            stk_defn.update_resource_data(whole.defn, name, data)
        for one in whole.resources.values():
            one.reparse(client_resolve=False)

    def step(whole, deployment):
        return whole[deployment.properties["config"]].properties["config"], deployment.properties["input_values"]

    cluster = heat_stack(
        "cluster.yaml", {"ssh_key_name": "key", "network": "net", "server_image": "image"} | parameters
    )
    attributes = {
        name: {"value": secrets.token_hex(24)} for name, it in cluster.items() if it.type() == "OS::Heat::RandomString"
    }
    attributes["vip_port"] = {("fixed_ips", 0, "ip_address"): virtual_ip}
    attributes |= {name: {"address": addresses[group], "refs_map": {"0": name}} for name, group in HEAT_GROUPS.items()}
    create(cluster, attributes)
    for deployment in cluster.dependencies:
        if deployment.type() == "OS::Heat::SoftwareDeploymentGroup":
            name = deployment.properties["servers"]["0"]
            nested = cluster[name].properties["resource_def"]
            server = heat_stack(nested["type"], nested["properties"])
            create(server, {})
            assert "address" in server.outputs
            yield HEAT_GROUPS[name], *step(server, server["collection"])
            yield HEAT_GROUPS[name], *step(cluster, deployment)


class Templates(unittest.TestCase):
    def setUp(self):
        self.addresses = {
            "master": ["10.0.0.1", "10.0.0.2", "10.0.0.3"],
            "agent": ["10.0.0.4"],
            "balancer": ["10.0.0.5"],
        }
        self.inputs = {"package_url": "package", "ca_certificate": "certificate", "ca_key": "key"}
        self.inputs |= {f"{name}_password": "PASSWORD" for name in ["mesos", "marathon", "chronos"]}

    def heat(self, inputs):
        return list(heat_steps(inputs | {"collection_url": "collection"}, self.addresses, "10.0.0.9"))

    def tosca(self, inputs):
        return list(tosca_steps(inputs, self.addresses))

    def test_steps(self):
        roles = "".join(path.read_text() for path in DEPLOY.glob("ansible/roles/*/*/*") if path.is_file())
        for steps in [self.tosca(self.inputs), self.heat(self.inputs)]:
            for _, playbook, variables in steps:
                self.assertEqual(yaml.safe_load(playbook)[0]["hosts"], "localhost")
                for name, value in variables.items():
                    self.assertTrue(re.search(rf"\b{name}\b", playbook + roles), f"nothing reads {name}")
                    self.assertIsNotNone(value, name)
            nodes = {group: variables for group, _, variables in steps if "node_role" in variables}
            self.assertEqual(steps[0][0], "master")
            for group, secret in [("agent", "tepui_agent_secret"), ("balancer", "tepui_lb_secret")]:
                self.assertEqual(nodes[group]["node_role"], group)
                self.assertEqual(nodes[group]["mesos_masters_list"], self.addresses["master"])
                for shared in [secret, "tepui_gossip_secret"]:
                    self.assertEqual(nodes[group][shared], nodes["master"][shared])
                self.assertNotRegex(str(nodes[group]), f"PASSWORD|{nodes['master']['master_secret']}")

    def test_elastic_steps(self):
        steps = list(tosca_steps(self.inputs | ELASTIC_INPUTS, self.addresses, "elastic-cluster.yaml"))
        roles = [(group, variables["node_role"]) for group, _, variables in steps]
        self.assertEqual(roles, [("master", "master"), ("master", "autoscaler"), ("balancer", "balancer")])
        master, (_, playbook, autoscaler) = steps[0][2], steps[1]
        for shared in ["master_secret", "tepui_agent_secret", "tepui_gossip_secret", "mesos_masters_list"]:
            self.assertEqual(autoscaler[shared], master[shared])
        self.assertEqual(set(re.findall(r"elastic_\w+", playbook)), {it for it in autoscaler if "elastic_" in it})
        self.assertEqual((autoscaler["elastic_max"], autoscaler["elastic_cloud"]), (10, ELASTIC_INPUTS["cloud"]))

    def test_passwords_have_no_default(self):
        for name in ["mesos_password", "marathon_password", "chronos_password"]:
            without = {key: value for key, value in self.inputs.items() if key != name}
            self.assertNotIn(
                "default",
                yaml.safe_load((DEPLOY / "tosca/cluster.yaml").read_text())["topology_template"]["inputs"][name],
            )
            with self.assertRaisesRegex(exception.UserParameterMissing, name):
                self.heat(without)

    def test_the_parsers_notice_errors(self):
        with self.assertRaisesRegex(ValidationError, "not an integer"):
            self.tosca(self.inputs | {"slave_num": "many"})
        with self.assertRaisesRegex(exception.StackValidationFailed, "number_of_masters"):
            self.heat(self.inputs | {"number_of_masters": 2})

    def test_the_collection_has_the_current_version(self):
        version = yaml.safe_load((DEPLOY / "ansible/galaxy.yml").read_text())["version"]
        self.assertIn(f"tepui-cluster-{version}.tar.gz", (DEPLOY / "tosca/types.yaml").read_text())


if __name__ == "__main__":
    unittest.main()
