#!/bin/sh
# Stops Tepui and Consul on a host that has left the cluster, and deletes its secrets. Keeps programs, sandboxes and volumes.
set -eu

# set_aside UNIT ENTRY: renames the entry of the work directory that holds the old identity, so that the host can be added again.
set_aside() {
    [ -f "/etc/default/$1" ] || return 0
    # shellcheck source=/dev/null
    entry=$(. "/etc/default/$1" && echo "${TEPUI_WORK_DIR:-/var/lib/tepui/${1#tepui-}}/$2")
    [ ! -e "$entry" ] || mv "$entry" "$entry.removed-$(date +%s)"
}

for unit in tepui-autoscaler tepui-lb tepui-marathon tepui-chronos tepui-dns tepui-consul tepui-agent tepui-master consul; do
    systemctl is-enabled --quiet "$unit" 2>/dev/null || systemctl is-active --quiet "$unit" || continue
    if [ "$unit" = consul ]; then
        # Only the one that the role installed.
        [ -d /etc/tepui/consul-agent ] || continue
        /usr/local/bin/consul leave || echo "Consul could not leave; its servers will find the node failed"
    fi
    systemctl disable --quiet --now "$unit"
    echo "stopped $unit"
done
set_aside tepui-master replica
set_aside tepui-agent meta
rm -rf /root/.config/tepui/operator.secret /var/lib/tepui-ansible
for name in master agent marathon chronos dns consul consul-agent lb autoscaler spark; do
    rm -rf "/etc/tepui/${name:?}" "/etc/systemd/system/tepui-$name.service.d/join.conf"
done
rm -f /etc/tepui/ca.pem
