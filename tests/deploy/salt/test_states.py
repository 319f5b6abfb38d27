"""The states that the formula renders for good pillars, and its errors for bad ones."""

import fnmatch
import hashlib
import json
import re
import shlex
import unittest
from pathlib import Path

import jinja2
import yaml

FORMULA = Path(__file__).resolve().parents[3] / "deploy/salt"
ROLES = ["master", "agent", "marathon", "chronos"]
PASSWORD = """ a"b'c $HOME %s # {{ x }} \\n é 🔑 """
EXAMPLE = yaml.safe_load((FORMULA / "pillar.example").read_text())["tepui"]
CLUSTER = EXAMPLE | {
    "operators": {"admin": PASSWORD},
    "secrets": dict.fromkeys(ROLES[1:], PASSWORD),
    "cluster_key": "key",
}
JOINING = {"join": True, "masters": EXAMPLE["masters"]}


def fail(message):
    raise jinja2.TemplateError(message)


jinja = jinja2.Environment(
    loader=jinja2.FileSystemLoader(FORMULA), undefined=jinja2.StrictUndefined, extensions=["jinja2.ext.do"]
)
jinja.globals["raise"] = fail
jinja.filters.update(
    json=lambda value: json.dumps(value, ensure_ascii=False),
    quote=shlex.quote,
    sha256=lambda text: hashlib.sha256(text.encode()).hexdigest(),
    regex_match=lambda text, pattern: (found := re.match(pattern, text)) and found.groups(),
    is_ipv4=lambda text: bool(re.fullmatch(r"\d+(\.\d+){3}", text)),
)


def render(name, pillar, address="10.0.0.1", paths=()):
    text = jinja.get_template(f"tepui/{name}.sls").render(
        pillar={"tepui": pillar},
        grains={"ipv4": ["127.0.0.1", address]},
        salt={"network.get_route": lambda _: {"source": address}}
        | dict.fromkeys(["file.file_exists", "file.directory_exists"], lambda path: path in paths),
    )
    states = yaml.safe_load(text)
    for included in states.pop("include", []):
        states |= render(included.removeprefix("tepui."), pillar, address, paths)
    return states


def contents(states, path):
    return states[path]["file.managed"][0]["contents"]


class States(unittest.TestCase):
    def test_every_requisite_names_a_state(self):
        for pillar in [{}, CLUSTER, JOINING]:
            states = render("init", pillar)
            declared = [
                (function.split(".")[0], name, args)
                for name, state in states.items()
                for function, args in state.items()
            ]
            for arg in (arg for _, _, args in declared for arg in args):
                [(key, value)] = arg.items()
                for requisite in value if key.startswith(("require", "watch", "onchanges")) else []:
                    [(module, pattern)] = requisite.items()
                    self.assertTrue(
                        any(it == module and fnmatch.fnmatch(name, pattern) for it, name, _ in declared), requisite
                    )

    def test_the_default_is_loopback(self):
        states = render("init", {})
        for flag in ["master/ip", "agent/ip", "marathon/http_address", "chronos/http_address"]:
            self.assertEqual(contents(states, f"/etc/tepui-{flag}"), "127.0.0.1")
        self.assertNotIn("firewalld", str(states))

    def test_every_daemon_of_a_cluster_has_accounts(self):
        states = render("init", CLUSTER)
        for role in ["master", "marathon", "chronos"]:
            path = contents(states, f"/etc/tepui-{role}/credentials")
            self.assertIn({"principal": "admin", "secret": PASSWORD}, json.loads(contents(states, path))["credentials"])
        self.assertEqual(contents(states, "/etc/tepui-master/peers"), "10.0.0.1:5052,10.0.0.2:5052,10.0.0.3:5052")

    def test_an_agent_has_no_password_of_an_operator(self):
        def accounts(change, address):
            states = render("agent", CLUSTER | change, address)
            entries = json.loads(contents(states, contents(states, "/etc/tepui-agent/http_credentials")))
            return {it["principal"]: it["secret"] for it in entries["credentials"]}

        own = accounts({}, "10.0.0.4")
        self.assertRegex(own["admin"], "^[0-9a-f]{64}$")
        self.assertNotEqual(own, accounts({}, "10.0.0.5"))
        change = {"operators": {"admin": None}, "agent_accounts": {"metrics": "m"}}
        self.assertEqual(accounts(change, "10.0.0.4"), own | {"metrics": "m"})

    def test_a_joining_master_does_not_bootstrap(self):
        self.assertNotIn("/etc/tepui-master/peers", render("master", CLUSTER | {"master": {"join": "10.0.0.2:5052"}}))

    def test_an_agent_needs_no_secret_of_another_daemon(self):
        states = render("agent", CLUSTER | {"cluster_key": None, "secrets": {"agent": "a"}}, "10.0.0.4")
        self.assertEqual(contents(states, "/etc/tepui-agent/ip"), "10.0.0.4")

    def test_join_refuses_what_cannot_work(self):
        for key, change, paths in [
            ("join", {"join": "yes"}, []),
            ("join", {"join": False}, ["/etc/tepui/host/host.json"]),
            ("join", {"join": False, "join_token": "t"}, []),
            ("join", {}, ["/etc/tepui-agent"]),
            ("join_token", {"join_token": ""}, []),
            ("operators", {"operators": {"admin": "a"}}, []),
            ("cluster_key", {"cluster_key": "k"}, []),
            ("teams", {"teams": False}, []),
            ("masters", {"masters": ["127.0.0.1"]}, []),
            ("master:port", {"master": {"port": 1}}, []),
            ("agent:work_dir", {"agent": {"work_dir": "/srv"}}, []),
        ]:
            with self.subTest(change), self.assertRaisesRegex(jinja2.TemplateError, f"^pillar tepui:{key}: "):
                render("init", JOINING | change, paths=paths)
        with self.assertRaisesRegex(jinja2.TemplateError, "the schedulers run on the masters"):
            render("marathon", JOINING, "10.0.0.4")

    def test_errors_name_the_key(self):
        for key, change in [
            ("operators:admin", EXAMPLE),
            ("operators", {"operators": {}}),
            ("operators:admin", {"operators": {"admin": 83}}),
            ("operators:admin", {"operators": {"admin": "a\nb"}}),
            ("operators:admin", {"operators": {"admin": None}}),
            ("agent_accounts:metrics", {"agent_accounts": {"metrics": ""}}),
            ("operators:agent", {"operators": {"agent": "a"}}),
            ("secrets:marathon", {"secrets": {"agent": "a"}}),
            ("cluster_key", {"cluster_key": None}),
            ("cluster_key", {"peer_tls": dict.fromkeys(["ca", "cert", "key"], "-----BEGIN")}),
            ("masters", {"masters": "10.0.0.1"}),
            ("masters", {"masters": ["m1"]}),
            ("masters", {"masters": ["10.0.0.2"]}),
            ("address", {"address": "0.0.0.0"}),
            ("tsl", {"tsl": {}}),
            ("tls:key", {"tls": {"ca": "-----BEGIN", "cert": "-----BEGIN"}}),
            ("master:ip", {"master": {"ip": "0.0.0.0"}}),
            ("master:IP", {"master": {"IP": "0.0.0.0"}}),
            ("master:authenticate_agents", {"master": {"authenticate_agents": True}}),
            ("agent:attributes", {"agent": {"attributes": {"rack": "r1"}}}),
            ("firewalld:task_ports", {"firewalld": {"task_ports": "31000"}}),
        ]:
            with self.subTest(change), self.assertRaisesRegex(jinja2.TemplateError, f"^pillar tepui:{key}: "):
                render("init", CLUSTER | change)


if __name__ == "__main__":
    unittest.main()
