"""Checks that the binaries have every flag, default, command, option, route, gRPC method and metric in surface.txt.

Usage: surface.py BINARIES [--update]

--update adds the lines that are new, and never removes one. No binary lists its routes and gRPC methods, so
add those to surface.txt by hand. A renamed flag or option must keep its old name as an alias that --help shows.
"""

import contextlib
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import workload
from cluster import ENVIRONMENT, HOST, CheckError, Cluster, Server, help_text
from framework import Framework
from node_pool import add_autoscaler

SURFACE = Path(__file__).resolve().parent / "surface.txt"
SERVER_COMMANDS = (
    "tepui-master",
    "tepui-agent",
    "tepui-marathon",
    "tepui-marathon import",
    "tepui-chronos",
    "tepui-chronos import",
)
GRPC_UNIMPLEMENTED = "12"


def read_options(binaries: Path, command: str) -> Iterator[str]:
    """Reads only what clap generates in --help: the names of options and the annotations in brackets."""
    program, *words = command.split()
    for entry in re.split(r"\n(?= {1,6}-[-\w]|\S)", help_text(binaries / program, *words)):
        header = re.match(r" +((?:-\w, )?--?[\w-]+)([ =\[]{1,2}<)?", entry)
        if not header:
            continue
        annotations = dict(re.findall(r"\[(default|env|alias)(?:es)?: ([^\]]*)\]", " ".join(entry.split())))
        for name in header[1].split(", ") + re.findall(r"-[\w-]+", annotations.get("alias", "")):
            yield f"option {command} {name}" + (" VALUE" if header[2] else "")
            if "default" in annotations and name.startswith("--"):
                yield f"default {command} {name} {annotations['default']}"
            if "env" in annotations and name.startswith("--"):
                yield f"env {command} {name} {annotations['env'].split('=')[0]}"


def read_command_lines(binaries: Path) -> set[str]:
    # This completion script has a key for each subcommand and alias, such as &'tepui;agent;list'.
    script = subprocess.check_output([binaries / "tepui", "completions", "elvish"], text=True, env=ENVIRONMENT)
    paths = [key.split(";") for key in re.findall(r"^ *&'(tepui[^']*)'=", script, re.MULTILINE)]
    commands = [" ".join(path) for path in paths if "help" not in path]
    lines = {f"command {command}" for command in commands}
    for command in (*SERVER_COMMANDS, *commands):
        lines.update(read_options(binaries, command))
    # An option that every subcommand has is listed once, for `tepui *`.
    for kind, _, option in [line.partition(" tepui -") for line in lines]:
        if option and all(f"{kind} {command} -{option}" in lines for command in commands):
            lines.add(f"{kind} tepui * -{option}")
    return lines


def fold_global_options(lines: set[str]) -> set[str]:
    pattern = re.compile(r"^(option|default|env) tepui(?: [a-z][\w-]*)* (?=-)")
    return {line for line in lines if not pattern.match(line) or pattern.sub(r"\1 tepui * ", line) not in lines}


def has_route(cluster: Cluster, server: Server, path: str, method: str = "") -> bool:
    def probe(path: str) -> tuple[int, str, bytes]:
        connection, response = cluster.open(server, "OPTIONS", path)
        with contextlib.closing(connection):
            body = response.read().replace(path.encode(), b"") if response.status == 404 else b""
            return response.status, response.headers.get("Allow", ""), body

    answer = probe(re.sub(r"{\w+}", "x", path))
    return answer != probe("/no-such-route") and (not method or method in re.findall(r"\w+", answer[1]))


def has_grpc_method(cluster: Cluster, server: Server, method: str) -> bool:
    headers = {"Content-Type": "application/grpc", "TE": "trailers"}
    connection, response = cluster.open(server, "POST", f"/{method}", headers=headers)
    connection.close()
    return response.status == 200 and response.headers.get("grpc-status") != GRPC_UNIMPLEMENTED


def read_metrics(cluster: Cluster, name: str, server: Server) -> Iterator[str]:
    is_scheduler = name in ("marathon", "chronos")
    json_path, prometheus_path = (
        ("/metrics", "/metrics/prometheus") if is_scheduler else ("/metrics/snapshot", "/metrics")
    )
    snapshot = {} if name == "autoscaler" else json.loads(cluster.request(server, "GET", json_path))
    for key, value in snapshot.items():
        for metric in value if isinstance(value, dict) else [key]:
            yield f"metric {name} " + re.sub(r"frameworks/[^/]+/[0-9a-f-]{36}-\d+/", "frameworks/NAME/ID/", metric)
    text = cluster.request(server, "GET", prometheus_path, headers={"Accept": "text/plain"}).decode()
    for metric, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE):
        yield f"prometheus {name} {metric} {kind}"


def read_servers(binaries: Path, expected: set[str]) -> set[str]:
    lines = set()
    with Cluster() as cluster:
        [master] = cluster.add_masters(1)
        agent = cluster.add_agent("--containerizers=mesos")
        marathon, chronos = workload.add_schedulers(cluster)
        servers = {"master": master, "agent": agent, "marathon": marathon, "chronos": chronos}
        servers["autoscaler"] = add_autoscaler(cluster)
        dns_flags = (f"--listen={HOST}", f"--port={cluster.reserve_port()}", "--resolvers=none")
        servers["dns"] = cluster.add_daemon("dns", "--http_port", *dns_flags)
        for server in servers.values():
            server.start(binaries)
        # Many metrics exist only while there is a quota, a framework, a service or a job.
        [agent_id] = cluster.wait_for_agents()
        workload.create_settings(cluster, binaries, agent_id)
        framework = Framework(cluster, "main")
        workload.create_services(cluster, marathon)
        workload.create_jobs(cluster, chronos)
        workload.create_pods(cluster, marathon)
        cluster.get(servers["dns"], "/v1/version")
        cluster.get_from_leader("/tepui/v1/autoscaler")

        for line in expected:
            kind, name, *arguments = line.split()
            if kind == "route" and has_route(cluster, servers[name], *arguments):
                lines.add(line)
            if kind == "grpc" and has_grpc_method(cluster, servers[name], *arguments):
                lines.add(line)

        def has_all_metrics() -> bool:
            for name in servers.keys() - {"dns"}:
                lines.update(read_metrics(cluster, name, servers[name]))
            return all(line in lines for line in expected if line.startswith(("metric ", "prometheus ")))

        # Percentiles appear after the first samples. The caller reports the metrics that never do.
        with contextlib.suppress(CheckError):
            cluster.wait_for("all metrics", has_all_metrics)
        framework.close()
    return lines


def main(binaries: Path, update: bool) -> None:
    expected = set(SURFACE.read_text().splitlines())
    actual = read_command_lines(binaries) | read_servers(binaries, expected)
    if missing := sorted(expected - actual):
        sys.exit("\n  ".join(["a release had these, so they must not be removed or changed:", *missing]))
    if update:
        SURFACE.write_text("".join(f"{line}\n" for line in sorted(expected | fold_global_options(actual))))


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--update"]):
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve(), update=len(sys.argv) == 3)
