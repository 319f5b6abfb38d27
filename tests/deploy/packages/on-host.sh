#!/bin/sh
# The part of run.sh that runs on a bare test host, with the files in /opt/test.
set -eu
cd /opt/test
[ -f /.dockerenv ] || { echo "on-host.sh replaces the host's installation; run run.sh instead" >&2 && exit 1; }
daemons="tepui-master tepui-agent tepui-marathon tepui-chronos"
units="$daemons tepui-dns tepui-consul tepui-lb tepui-autoscaler"

stop() {
    journalctl --no-pager --lines=60 --unit='tepui-*' >&2 || true
    echo "packages: $*" >&2
    exit 1
}

eventually() {
    timeout 120 sh -c "until $1; do sleep 0.2; done" >/dev/null 2>&1 || stop "timed out waiting for: $1"
}

start() {
    for unit; do
        systemctl restart "$unit" || stop "$unit does not start"
    done
}

# private FILE TEXT: replaces a file by one that only root can read.
private() {
    (umask 077 && mkdir -p "$(dirname "$1")" && echo "$2" >"$1.new" && mv "$1.new" "$1")
}

# runs_task TEPUI: starts a local cluster with that tepui, and runs a task on it.
runs_task() {
    "$1" local --containerizers=process >local.log 2>&1 &
    cluster=$!
    eventually 'curl -s 127.0.0.1:5050/slaves | grep -q "active.:true"'
    output=$("$1" run -- echo hello) && [ "$output" = hello ] || stop "$1 runs no task: $(cat local.log)"
    [ "$1" = glibc/tepui ] || curl -fs 127.0.0.1:5050/manual/docs/run/jobs.md | grep -q '<h1' || stop "$1 serves no manual"
    kill "$cluster"
    wait "$cluster" || stop "$1 does not stop cleanly: $(cat local.log)"
}

echo "==> each package runs a task, also with glibc 2.17"
for tree in archive deb/usr rpm/usr; do
    runs_task "$tree/bin/tepui"
done
runs_task glibc/tepui

echo "==> an installation that runs as root, with private files and a work directory shared by master and agent"
cp -R old/. /usr/local
ldconfig
private /root/secrets/accounts "$(printf 'admin one\nagent two')"
private /root/secrets/agent 'agent two'
private /root/secrets/password one
private /root/secrets/name blue
private /etc/tepui-master/credentials /root/secrets/accounts
private /etc/tepui-master/cluster file:///root/secrets/name
for daemon in master agent; do
    private /etc/tepui-$daemon/work_dir /srv/mesos
    private /etc/tepui-$daemon/log_dir /var/log/mesos
done
private /etc/tepui-agent/credential /root/secrets/agent
for scheduler in marathon chronos; do
    private /etc/tepui-$scheduler/mesos_authentication_principal admin
    private /etc/default/tepui-$scheduler TEPUI_MESOS_AUTHENTICATION_SECRET_FILE=/root/secrets/password
done
systemctl daemon-reload
# shellcheck disable=SC2086 # One argument for each unit.
start $daemons
export TEPUI_PRINCIPAL=admin TEPUI_SECRET_FILE=/root/secrets/password
post_app="curl -fs 127.0.0.1:8080/v2/apps -H Content-Type:application/json -d @app.json"
echo '{"id": "before", "cmd": "exec sleep 7001", "cpus": 0.1, "mem": 32}' >app.json
eventually "$post_app"
eventually 'pgrep -fx "sleep 7001"'
task=$(pgrep -fx 'sleep 7001')

# keeps_state: the first app and its process are still there.
keeps_state() {
    eventually 'curl -s 127.0.0.1:8080/v2/apps/before | grep -q "tasksRunning.:1"'
    eventually 'curl -su admin:one 127.0.0.1:5050/slaves | grep -q "active.:true"'
    [ "$(pgrep -fx 'sleep 7001')" = "$task" ] || stop "the task was restarted"
}

echo "==> the archive upgrades it"
tar -C /usr/local --strip-components=1 --exclude=README -xzf tepui.tar.gz
systemctl daemon-reload
# shellcheck disable=SC2086
start $daemons
keeps_state
[ "$(curl -so /dev/null -w '%{http_code}' 127.0.0.1:5050/state)" = 401 ] || stop "the master has lost its credentials"
[ "$(stat -c %U /srv/mesos /srv/mesos/meta /srv/mesos/replica | xargs)" = "root root tepui-master" ] || stop "$(ls -l /srv/mesos)"
[ "$(readlink /var/log/mesos/mesos-master.INFO | cut -d . -f 3)" = tepui-master ] || stop "$(ls -l /var/log/mesos)"
for user in nobody tepui-marathon; do
    ! runuser -u $user cat /root/secrets/accounts 2>/dev/null || stop "$user can read the master's accounts"
done
echo '{"id": "after", "cmd": "exec sleep 7002", "cpus": 0.1, "mem": 32}' >app.json
eventually "$post_app"
eventually 'pgrep -u root -fx "sleep 7002"'

echo "==> a reload reads a new private file"
private /root/secrets/accounts "$(printf 'admin one\nagent two\nbob three')"
systemctl reload tepui-master
eventually 'curl -fsu bob:three 127.0.0.1:5050/state'

echo "==> the deb replaces the archive, and all units run as their users"
systemctl stop tepui-master
rm -r /usr/local/bin/tepui* /usr/local/lib/systemd /usr/local/lib/sysusers.d
userdel tepui-dns
apt-get install -y -qq --no-install-recommends ./tepui.deb haproxy keepalived bind9-host >apt.log 2>&1 || stop "$(cat apt.log)"
systemctl disable --now --quiet haproxy keepalived
! systemctl is-active --quiet tepui-master || stop "the package has started the master"
ip link add vip0 type veth peer name vip1
ip address add 192.0.2.1/24 dev vip0
ip link set vip0 up
ip link set vip1 up
mkdir -m 700 /root/certs
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -out /root/certs/test.pem -keyout /root/certs/test.pem.key 2>/dev/null
private /var/lib/tepui/lb/haproxy.cfg "left by root"
access=$(printf 'TEPUI_PRINCIPAL=admin\nTEPUI_SECRET_FILE=/root/secrets/password\nTEPUI_FLAGS=')
private /etc/default/tepui-consul "$access"
private /etc/default/tepui-dns "$access--listen=127.0.0.1"
private /etc/default/tepui-lb "$access\"--vip=192.0.2.100/24 --ssl_certs /root/certs\""
install -D -m 644 /usr/share/tepui/autoscaler/openstack.toml /etc/tepui/autoscaler/autoscaler.toml
install -g tepui-autoscaler -m 640 /root/secrets/password /etc/tepui/autoscaler/password
private /etc/default/tepui-autoscaler "$(printf 'TEPUI_PRINCIPAL=admin\nTEPUI_SECRET_FILE=/etc/tepui/autoscaler/password')"
# shellcheck disable=SC2086
start $units
keeps_state
for unit in $units; do
    [ "$unit" = tepui-agent ] && user=root || user=$unit
    [ "$(stat -c %U "/proc/$(systemctl show --value -p MainPID "$unit")")" = "$user" ] || stop "$unit does not run as $user"
done
[ "$(ps -L -u tepui-master -o nice= | sort -n | head -n 1)" -eq -10 ] || stop "the Raft threads have no raised priority"
eventually 'host before.marathon.mesos 127.0.0.1'
eventually 'curl -fs 192.0.2.100:9090/_haproxy_health_check'
eventually 'curl -skv https://192.0.2.100 2>&1 | grep -q CN=test'

echo "==> the virtual IP follows HAProxy's health"
pkill -STOP -u tepui-lb -x haproxy
eventually '! ip address | grep 192.0.2.100'
pkill -CONT -u tepui-lb -x haproxy
eventually 'ip address | grep 192.0.2.100'

echo "==> a bad flag fails the start"
for unit in $units; do
    cp "/etc/default/$unit" saved 2>/dev/null || : >saved
    printf 'TEPUI_LOG_FORMAT=bad\nTEPUI_FLAGS=--bad\n' >>"/etc/default/$unit"
    ! systemctl restart "$unit" 2>/dev/null || stop "$unit starts with a bad flag"
    cp saved "/etc/default/$unit"
    start "$unit"
done
keeps_state

echo "==> a master starts from what root restored into the default directory"
private /etc/tepui-master/operators admin
start tepui-master
tepui master backup --output backup
systemctl stop tepui-master
rm /etc/tepui-master/work_dir
tepui master restore --input backup --work-dir /var/lib/tepui/master
start tepui-master
keeps_state

echo "==> removing the package stops the servers and keeps the data"
dpkg --purge tepui >/dev/null
! pgrep -u tepui-master,tepui-lb >/dev/null || stop "servers still run"
[ -d /var/lib/tepui/master/replica ] || stop "the master's state is gone"
