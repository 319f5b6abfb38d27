#!/bin/sh
# Prints what the roles need to know about this host, as JSON.
holds() { if "$@" >/dev/null 2>&1; then echo true; else echo false; fi; }
uses_resolved() { systemctl is-active systemd-resolved && { grep '^nameserver 127.0.0.53' /etc/resolv.conf || [ -L /etc/resolv.conf ]; }; }

method=
[ ! -e /usr/bin/tepui ] || method=package
! grep -qs 'docker run' /etc/systemd/system/tepui-*.service || method=container
printf '{"method": "%s", "ca": "%s", "bridge": "%s", "resolved": %s, "network_manager": %s, "dhclient": %s}\n' \
    "$method" \
    "$(sha256sum /etc/tepui/ca.pem 2>/dev/null | cut -d' ' -f1)" \
    "$(ip -4 -o address show docker0 2>/dev/null | sed -n '1s|.* inet \([0-9.]*\)/.*|\1|p')" \
    "$(holds uses_resolved)" \
    "$(holds systemctl is-active NetworkManager)" \
    "$(holds test -f /etc/dhcp/dhclient.conf)"
