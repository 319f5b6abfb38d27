"""A Zabbix server watches a cluster with TLS and authentication. run.sh starts this in new namespaces."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

BIN, DATABASE = Path(sys.argv[1]), sys.argv[2]
TEMPLATES = Path(__file__).resolve().parents[3] / "deploy/zabbix/tepui.yaml"
PASSWORDS = {"zabbix": "a \"b\" 'c' $d %e #f \\g {{h é", "jobs": "only for chronos", "cluster": "cluster secret"}
MASTERS = {number: f"127.0.0.{number}:5050" for number in (1, 2, 3)}
TLS = ["--tls_cert_file=cert.pem", "--tls_key_file=key.pem", "--tls_ca_file=ca.pem"]
processes = {}
began = time.monotonic()
token = None


def run(*command, **options):
    return subprocess.run(command, check=True, capture_output=True, text=True, **options).stdout


def start(name, *command, **options):
    with open(f"{name}.log", "a") as log:
        processes[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)


def wait(what, look, expected=True):
    deadline = time.monotonic() + 240
    while True:
        try:
            seen = look()
        except (OSError, KeyError, RuntimeError, subprocess.CalledProcessError) as error:
            seen = error
        if seen == expected:
            return print(f"ok {time.monotonic() - began:4.0f} s  {what}", flush=True)
        assert time.monotonic() < deadline, f"{what}: expected {expected!r}, got {seen!r}"
        time.sleep(1)


def api(method, params):
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params, "auth": token}).encode()
    request = urllib.request.Request("http://127.0.0.1/api_jsonrpc.php", body, {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=240) as response:
        answer = json.load(response)
    if "error" in answer:
        raise RuntimeError(f"{method}: {answer['error']}")
    return answer["result"]


def start_zabbix():
    global token
    postgres = {"user": "postgres", "group": "postgres"}
    run("cp", "-r", DATABASE, "database")
    os.mkdir("zabbix")
    run("chown", "-R", "postgres:", "database", "zabbix")
    programs = Path("/usr/lib/postgresql", Path("database/PG_VERSION").read_text().strip(), "bin")
    start("postgres", programs / "postgres", "-D", "database", "-F", "-h", "127.0.0.1", "-p", "5432", "-k", "", **postgres)
    wait("PostgreSQL runs", lambda: "accepting" in run(programs / "pg_isready", "-h", "127.0.0.1"))
    Path("zabbix/server.conf").write_text(
        f"DBHost=127.0.0.1\nDBName=postgres\nDBUser=postgres\nLogType=console\nPidFile={Path.cwd()}/zabbix/pid\n"
        f"SocketDir={Path.cwd()}/zabbix\nCacheUpdateFrequency=2\nStartPollers=6\nStartPingers=0\nStartDiscoverers=0\n"
    )
    start("zabbix", "/usr/sbin/zabbix_server", "-f", "-c", Path("zabbix/server.conf").resolve(), **postgres)
    # Debian's front end reads only this directory.
    run("mount", "-t", "tmpfs", "tmpfs", "/etc/zabbix")
    Path("/etc/zabbix/zabbix.conf.php").write_text(
        "<?php $DB = ['TYPE' => 'POSTGRESQL', 'SERVER' => '127.0.0.1', 'PORT' => '5432', 'DATABASE' => 'postgres',"
        " 'USER' => 'postgres', 'PASSWORD' => '', 'SCHEMA' => '', 'DOUBLE_IEEE754' => true];"
    )
    start("php", "php", "-d", "max_execution_time=0", "-S", "127.0.0.1:80", "-t", "/usr/share/zabbix")
    wait("Zabbix 6.0 runs", lambda: api("apiinfo.version", {})[:4], "6.0.")
    token = api("user.login", {"username": "Admin", "password": "zabbix"})


def start_master(number):
    peers = ",".join(f"127.0.0.{it}:5052" for it in MASTERS)
    flags = [f"--ip=127.0.0.{number}", f"--hostname=127.0.0.{number}", f"--peers={peers}", f"--work_dir=master{number}"]
    flags += ["--cluster_key_file=cluster.key", "--credentials=masters.json", "--operators=cluster"]
    start(f"master{number}", BIN / "tepui-master", *flags, *TLS)


def start_agent(number, work_dir):
    flags = [f"--ip=127.0.1.{number}", f"--hostname=node{number}", f"--work_dir={Path.cwd() / work_dir}", "--credential=agent.json"]
    flags += ["--containerizers=process", "--resources=cpus:2;mem:1024", "--http_credentials=agents.json"]
    start(f"agent{number}", BIN / "tepui-agent", f"--master={','.join(MASTERS.values())}", *flags, *TLS)


def start_scheduler(name, number, accounts):
    flags = [f"--http_address=127.0.0.{number}", f"--hostname=127.0.0.{number}", f"--credentials={accounts}.json"]
    flags += ["--mesos_authentication_principal=cluster", "--mesos_authentication_secret_file=cluster.secret"]
    start(f"{name}{number}", BIN / f"tepui-{name}", f"--master={','.join(MASTERS.values())}", *flags, *TLS)


def start_cluster():
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    run(*request, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem")
    names = "subjectAltName=" + ",".join(f"IP:127.0.0.{it}" for it in MASTERS)
    extensions = ["-addext", names, "-addext", "basicConstraints=CA:FALSE"]
    run(*request, "-subj", "/CN=server", "-CA", "ca.pem", "-CAkey", "ca.key", *extensions, "-keyout", "key.pem", "-out", "cert.pem")
    accounts = {name: {"principal": name, "secret": secret} for name, secret in PASSWORDS.items()}
    for file, names in {"masters": ["cluster", "zabbix"], "agents": ["cluster"], "jobs": ["jobs"]}.items():
        Path(f"{file}.json").write_text(json.dumps({"credentials": [accounts[it] for it in names]}))
    Path("agent.json").write_text(json.dumps(accounts["cluster"]))
    Path("cluster.secret").write_text(PASSWORDS["cluster"])
    Path("cluster.key").write_text(os.urandom(32).hex())
    for number in MASTERS:
        start_master(number)
    for number in (1, 2):
        start_agent(number, f"agent{number}")
        start_scheduler("marathon", number, "masters")
    start_scheduler("chronos", 1, "jobs")


def tepui(*args, principal="zabbix"):
    env = {"TEPUI_MASTER": ",".join(MASTERS.values()), "TEPUI_TLS_CA_FILE": "ca.pem", "HOME": os.getcwd()}
    env |= {"TEPUI_SERVICES": "127.0.0.1:8080", "TEPUI_JOBS": "127.0.0.1:4400"}
    env |= {"TEPUI_PRINCIPAL": principal, "TEPUI_SECRET": PASSWORDS[principal]}
    return subprocess.run([BIN / "tepui", *args], check=False, env=env, stdout=subprocess.PIPE, text=True)


def add_host(name, template, macros=None):
    macros = [{"macro": f"{{$TEPUI.{k}}}", "value": v, "type": int("PASSWORD" in k)} for k, v in (macros or {}).items()]
    groups = api("hostgroup.get", {"filter": {"name": "Linux servers"}, "output": ["groupid"]})
    templates = api("template.get", {"filter": {"host": template}, "output": ["templateid"]})
    api("host.create", {"host": name, "groups": groups, "templates": templates, "macros": macros})


def host_id(host):
    return api("host.get", {"filter": {"host": host}, "output": ["hostid"]})[0]["hostid"]


def items(host):
    return api("item.get", {"host": host, "output": ["key_", "lastvalue", "lastclock", "history", "error"]})


def values(host, *keys):
    latest = {it["key_"]: it["lastvalue"] for it in items(host) if it["lastclock"] != "0"}
    return [float(latest[key]) for key in keys]


def without_value(host):
    return [(it["key_"], it["error"]) for it in items(host) if it["error"] or (it["history"] != "0" and it["lastclock"] == "0")]


def problems(host="cluster"):
    """Returns the problems above Warning. Lesser ones depend on the load and the disk of this machine."""
    return sorted(it["name"] for it in api("problem.get", {"hostids": host_id(host), "severities": [3, 4, 5]}))


def leader():
    return next((it for it in MASTERS if values("cluster", f"tepui.master.leader[{it}]") == [1]), None)


def test_polling():
    def urls(port, count):
        return ", ".join(f"https://127.0.0.{it + 1}:{port}" for it in range(count))

    macros = {"MASTERS": urls(5050, 3), "USER": "zabbix", "INTERVAL": "5s"}
    add_host("wrong password", "Tepui by HTTP", macros | {"PASSWORD": "wrong"})
    macros |= {"PASSWORD": PASSWORDS["zabbix"], "MARATHON": urls(8080, 2), "CHRONOS": urls(4400, 1)}
    add_host("cluster", "Tepui by HTTP", macros | {'USER:"chronos"': "jobs", 'PASSWORD:"chronos"': PASSWORDS["jobs"]})
    keys = [f"tepui.master.connected[{it}]" for it in MASTERS] + [f'tepui.agent.up["127.0.1.{it}:5051"]' for it in (1, 2)]
    keys += ["tepui.marathon.up", "tepui.chronos.up"]
    wait("three masters, two agents and both schedulers are up", lambda: values("cluster", *keys), [1] * 7)
    Path("app.json").write_text(json.dumps({"id": "large", "cmd": "true", "cpus": 99}))
    assert tepui("service", "create", "--file=app.json").returncode == 0
    Path("job.json").write_text(json.dumps({"name": "bad", "command": "false", "schedule": "R1//PT1H", "retries": 0}))
    assert tepui("job", "create", "--file=job.json", principal="jobs").returncode == 0
    keys = ["tepui.cpus.total", "tepui.marathon.waiting", "tepui.chronos.failed"]
    wait("resources, a waiting service and a failed job are counted", lambda: values("cluster", *keys), [4, 1, 1])
    wait("every item has a value", lambda: without_value("cluster"), [])
    wait("every trigger is evaluated", lambda: [it for it in api("trigger.get", {"host": "cluster"}) if it["error"]], [])
    wait("there is no problem", problems, [])
    wait("a wrong password is a problem", lambda: problems("wrong password"), ["Cluster has no leader or cannot be polled"])
    status = {it["key_"]: it["lastvalue"] for it in items("wrong password")}["tepui.status"]
    assert "HTTP status 401" in status, status
    api("host.delete", [host_id("wrong password")])


def test_probes():
    def send(host, status, *args, **options):
        probe = tepui("probe", *args, f"--host={host}", **options)
        assert probe.returncode == status, probe
        # The sender fails until the server has loaded the host.
        sender = ["zabbix_sender", "-z", "127.0.0.1", "-i", "-"]
        wait(f"Zabbix takes the values of probe {' '.join(args)}", lambda: "failed: 0" in run(*sender, input=probe.stdout))

    for host, principal in (("marathon", "zabbix"), ("chronos", "jobs")):
        add_host(host, "Tepui scheduler probe")
        send(host, 124, host, "--cpus=99", "--timeout=1s", principal=principal)
        wait("a failed step is a problem", lambda host=host: problems(host), [f"The probe of {host} failed at step run"])
        send(host, 0, host, principal=principal)
        wait("it resolves", lambda host=host: problems(host) + without_value(host), [])
    add_host("blue masters", "Tepui master probe")
    send("blue masters", 0, "mesos")
    wait("the masters' metrics arrive", lambda: without_value("blue masters") + values("blue masters", "master.cpus_total"), [4])


def test_failures():
    agent_down = "Agent node2 (127.0.1.2:5051) is down"
    processes["agent2"].kill()
    wait("a killed agent is a problem", problems, [agent_down])
    start_agent(2, "agent2")
    wait("it resolves when the agent returns", problems, [])

    number = leader()
    master_down = f"Master {number} ({MASTERS[number]}) is down"
    processes[f"master{number}"].send_signal(signal.SIGSTOP)
    processes["agent2"].kill()
    wait("a leader that hangs is a problem, and so is an agent meanwhile", problems, [agent_down, master_down])
    # One poll in three starts at that master, and must be skipped instead of reporting a failure.
    item = next(it["itemid"] for it in items("cluster") if it["key_"] == "tepui.up")
    query = {"itemids": item, "history": 0, "time_from": int(time.time())}
    wait("polls continue", lambda: len(api("history.get", query)) >= 6)
    assert all(float(it["value"]) == 1 for it in api("history.get", query))
    processes[f"master{number}"].kill()
    start_agent(2, "agent2-reinstalled")
    wait("a reinstalled agent resolves its problem while the master is dead", problems, [master_down])
    assert tepui("run", "-d", "--instances=2", "--cpus=2", "--", "sleep", "1000").returncode == 0
    keys = [f'tepui.agent.tasks["127.0.1.{it}:5051"]' for it in (1, 2)]
    wait("the agents are polled through the new leader", lambda: values("cluster", *keys), [1, 1])
    start_master(number)
    wait("the master's problem resolves", problems, [])

    processes["marathon1"].kill()
    processes["chronos1"].kill()
    wait("only a scheduler without a standby is a problem", problems, ["Chronos has no leader or cannot be polled"])
    wait("no item is unsupported", lambda: without_value("cluster"), [])


def main():
    run("ip", "link", "set", "lo", "up")
    start_zabbix()
    start_cluster()
    kinds = ["groups", "templates", "items", "triggers", "graphs", "discoveryRules", "valueMaps", "templateDashboards"]
    rules = {it: {"createMissing": True, "updateExisting": True} for it in kinds}
    # The second import is an update.
    for _ in range(2):
        api("configuration.import", {"format": "yaml", "rules": rules, "source": TEMPLATES.read_text()})
    dashboards = api("templatedashboard.get", {"filter": {"name": "Tepui"}, "selectPages": ["widgets"]})
    assert [len(page["widgets"]) for it in dashboards for page in it["pages"]] == [10, 1], dashboards
    test_polling()
    test_probes()
    test_failures()
    # Agents remove their tasks' cgroups.
    assert tepui("kill", *tepui("task", "list", "-q").stdout.split(), principal="cluster").returncode == 0
    wait("no task is left", lambda: tepui("task", "list", "-q").stdout, "")


work = tempfile.mkdtemp(prefix="tepui-zabbix-")
os.chmod(work, 0o755)
os.chdir(work)
try:
    main()
except BaseException:
    print(f"the logs are in {work}", file=sys.stderr)
    raise
for process in processes.values():
    process.kill()
shutil.rmtree(work, ignore_errors=True)
