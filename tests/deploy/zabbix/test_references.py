"""The templates are well-formed, their UUIDs and keys are unique, and their references resolve."""

import json
import re
import uuid
from pathlib import Path

import yaml

export = yaml.safe_load((Path(__file__).parents[3] / "deploy/zabbix/tepui.yaml").read_text())["zabbix_export"]


def objects(value):
    """Yields the mappings in a value, at any depth."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for child in value:
            yield from objects(child)
    else:
        assert isinstance(value, str), f"Zabbix takes only strings: quote {value!r}"


def unique(values):
    values = list(values)
    repeated = {it for it in values if values.count(it) > 1}
    assert not repeated, f"repeated: {repeated}"
    return set(values)


uuids = unique(it["uuid"] for it in objects(export) if "uuid" in it)
for it in uuids:
    assert uuid.UUID(it).version == 4 and len(it) == 32, f"not a UUID of version 4: {it}"

keys = {}
for template in export["templates"]:
    name, parts = template["template"], list(objects(template))
    keys[name] = unique(it["key"] for it in parts if "key" in it and "uuid" in it)
    used = set(re.findall(r"\{\$[A-Z._]+", json.dumps({**template, "macros": []})))
    assert used == {it["macro"][:-1] for it in template["macros"]}, f"{name}: undefined or unused macros"
    for part in parts:
        if "master_item" in part:
            assert part["master_item"]["key"] in keys[name], f"{part['key']}: unknown master item"
        if "expression" in part:
            references = re.findall(r"\(/([^/]+)/([\w.]+(?:\[[^]]*\])?)", part["expression"])
            assert references, f"{part['name']}: refers to no item"
            for host, key in references:
                assert host == name and key in keys[name], f"{part['name']}: unknown item /{host}/{key}"

graphs = {it["name"] for it in objects(export) if "graph_items" in it}
for it in objects(export):
    if "host" in it:
        assert it["key"] in keys[it["host"]] if "key" in it else it["name"] in graphs, f"unknown item or graph: {it}"
print(f"zabbix: {len(keys)} templates with {len(uuids)} objects are valid")
