#!/bin/sh
# Prints what the roles need to know about this host, as JSON.
holds() { if "$@" >/dev/null 2>&1; then echo true; else echo false; fi; }
uses_resolved() { systemctl is-active systemd-resolved && { grep '^nameserver 127.0.0.53' /etc/resolv.conf || [ -L /etc/resolv.conf ]; }; }

# Prints the global DNS= servers that the site gave systemd-resolved, as a JSON list in dnsmasq's notation.
# Prints null if dnsmasq cannot take them over: they are unknown, or they are queried over TLS.
resolved_servers() {
    config=$(systemd-analyze cat-config systemd/resolved.conf 2>/dev/null) || { echo null && return; }
    printf '%s\n' "$config" | awk '
        /^# \/.*\/resolved\.conf(\.d\/.*\.conf)?( -> .*)?$/ { is_ours = /\/(zz-)?tepui\.conf$/ }
        is_ours || /^[ \t]*[#;]/ { next }
        sub(/\\$/, " ") { continued = continued $0; next }
        { $0 = continued $0; continued = "" }
        sub(/^[ \t]*DNSOverTLS[ \t]*=/, "") { tls = NF && tolower($1) !~ /^(no?|f|false|off|0)$/ }
        sub(/^[ \t]*DNS[ \t]*=/, "") { servers = NF ? servers " " $0 : "" }
        END {
            if (tls) { print "null"; exit }
            count = split(servers, words)
            # ADDRESS[:PORT][%INTERFACE][#NAME] becomes ADDRESS[#PORT][@INTERFACE].
            for (i = 1; i <= count; i++) {
                server = words[i]
                sub(/#.*/, "", server)
                if (server ~ /^\[/) { sub(/\]:/, "#", server); gsub(/[][]/, "", server) }
                else if (server ~ /^[0-9]+\./) sub(/:/, "#", server)
                sub(/#53$/, "", server)
                sub(/%/, "@", server)
                # systemd-resolved ignores what is not an address, too.
                if (server ~ /^([0-9]+\.[0-9]+\.[0-9]+\.[0-9]+|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*)(#[0-9]+)?(@[-_.a-zA-Z0-9]+)?$/)
                    list = list (list ? ", " : "") "\"" server "\""
            }
            print "[" list "]"
        }'
}

method=
[ ! -e /usr/bin/tepui ] || method=package
! grep -qs 'docker run' /etc/systemd/system/tepui-*.service || method=container
printf '{"method": "%s", "ca": "%s", "bridge": "%s", "resolved": %s, "resolved_servers": %s, "network_manager": %s, "dhclient": %s}\n' \
    "$method" \
    "$(sha256sum /etc/tepui/ca.pem 2>/dev/null | cut -d' ' -f1)" \
    "$(ip -4 -o address show docker0 2>/dev/null | sed -n '1s|.* inet \([0-9.]*\)/.*|\1|p')" \
    "$(holds uses_resolved)" \
    "$(resolved_servers)" \
    "$(holds systemctl is-active NetworkManager)" \
    "$(holds test -f /etc/dhcp/dhclient.conf)"
