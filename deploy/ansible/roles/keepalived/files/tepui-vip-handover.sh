#!/bin/sh
# Managed by Ansible. Lets the balancer give up the virtual IP between requests, because moving it resets open connections.
#   tepui-vip-handover hold ADDRESS HEALTH_URL     before the balancer stops
#   tepui-vip-handover release ADDRESS             after it has stopped
set -eu
address=$2
rule() { iptables -w "$1" INPUT -d "$address" -p tcp --syn -j DROP; }

if [ "$1" = release ]; then
    while rule -D 2>/dev/null; do :; done
    exit
fi
[ -n "$(ip -o address show to "$address")" ] || exit 0
# A client repeats an unanswered SYN, and then reaches the next holder.
rule -I
# After a reload, HAProxy ends each keep-alive connection with its next response.
reload() { curl --silent --noproxy '*' --max-time 1 --output /dev/null "$@"; }
# The port refuses it with --private_status.
reload --unix-socket /var/lib/tepui/lb/status.sock http://lb/_mlb_signal/hup || reload "${3%/*}/_mlb_signal/hup" || :
# New clients wait meanwhile, so long-lived connections get only 2 s.
for _ in $(seq 20); do
    ss -nt state connected exclude time-wait exclude fin-wait-2 src "$address" | grep -qF "$address" || break
    sleep 0.1
done
