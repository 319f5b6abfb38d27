#!/bin/sh
# Makes a systemd unit run its current program and configuration.
#   run-unit.sh start|restart UNIT PROGRAM CONFIG URL ADDRESS
# PROGRAM is a path or an image, CONFIG a file or directory, and ADDRESS this host's. URL responds with 200 when the unit is
# ready. Prints "started" if it started or restarted the unit. `start` prints "outdated" instead of restarting it.
set -eu
mode=$1 unit=$2 program=$3 config=$4 url=$5 address=$6
stamp=/var/lib/tepui-ansible/$unit
export HOME=/root PATH="/usr/local/bin:$PATH"
unset XDG_CONFIG_HOME

# `tepui join` writes such a unit's ordinary configuration and its CA, and starts it for the first time.
joins() { [ -e "/etc/systemd/system/$unit.service.d/join.conf" ]; }
write_stamp() {
    mkdir -p "${stamp%/*}"
    (umask 077 && echo "$wanted" >"$stamp")
}

fingerprint() {
    for dir in /etc /usr/lib /lib; do
        cat "$dir/systemd/system/$unit.service" "$dir/systemd/system/$unit.service.d"/*.conf 2>/dev/null || :
    done
    case $program in
    /*) stat -L -c '%s %Y %Z' "$program" ;;
    *) docker image inspect --format '{{.Id}}' "$program" ;;
    esac
    if joins; then set -- "$config"; else set -- "/etc/default/$unit" ${config:+"$config" /etc/tepui/ca.pem}; fi
    # Tepui's servers reload their accounts and certificates by themselves.
    find "$@" -type f ! -name accounts.json ! -path '/etc/tepui/*/*.pem' -exec sha256sum {} + 2>/dev/null | sort
    [ "$unit" != consul ] || cat "$config"/*.pem
}

fail() {
    echo "$1"
    journalctl --unit "$unit" --lines 15 --no-pager --output cat
    exit 1
}

# within SECONDS COMMAND...
within() {
    deadline=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt "$deadline" ] || return 1
        sleep 0.5
    done
}

status() { curl --silent --noproxy '*' --max-time 5 --cacert /etc/tepui/ca.pem --output /dev/null --write-out '%{http_code}' "$url" || :; }
is_ready() { [ -n "$url" ] && [ "$(status)" = 200 ]; }
is_up() {
    case $url:$program in
    :/*) systemctl is-active --quiet "$unit" ;;
    :*) [ "$(docker inspect --format '{{.State.Running}}' "$unit" 2>/dev/null)" = true ] ;;
    *) [ "$(status)" != 000 ] ;;
    esac
}

# Prints "ADDRESS:PORT IS_CONNECTED IS_CURRENT" for each voter of the Raft cluster that the restart affects.
# Prints nothing if there is no such cluster, or if it has no leader.
list_voters() {
    case $raft in
    masters)
        # The columns are ID, ROLE, STATE, BEHIND, ADDRESS and RAFT ADDRESS.
        table=$(tepui master list 2>/dev/null </dev/null) || return 0
        echo "$table" | awk '$2 == "leader" || $2 == "voter" { print $6, $3 == "connected", $4 == 0 }'
        ;;
    "Consul servers")
        curl --silent --noproxy '*' --max-time 15 "$url" | tr -d ' \n' | tr '{' '\n' | awk '/"Voter":true/ {
            healthy = /"Healthy":true/; sub(/.*"Address":"/, ""); sub(/".*/, ""); print $0, healthy, healthy }'
        ;;
    esac
}
has_leader() { voters=$(list_voters) && [ -n "$voters" ]; }
others_have_quorum() {
    has_leader && echo "$voters" | awk -v own="$address:" '$2 && index($1, own) != 1 { n++ } END { exit !(NR < 3 || n > NR / 2) }'
}
has_caught_up() {
    has_leader && echo "$voters" | awk -v own="$address:" '$2 && $3 && index($1, own) == 1 { n++ } END { exit !n }'
}

raft=
case $unit:$url in
tepui-master:*) raft=masters ;;
docker:*) ! systemctl is-active --quiet tepui-master || [ ! -e /etc/systemd/system/tepui-master.service ] || raft=masters ;;
consul:*/autopilot/*) raft="Consul servers" ;;
esac

wanted=$(fingerprint | sha256sum)
was_ready=false in_quorum=false
if systemctl is-active --quiet "$unit"; then
    if [ "$wanted" = "$(cat "$stamp" 2>/dev/null)" ] && systemctl is-enabled --quiet "$unit"; then
        exit
    elif [ "$mode" = start ]; then
        echo outdated
        exit
    fi
    ! is_ready || was_ready=true
    # A cluster without a leader has no quorum to lose, and the restart may be what repairs it.
    if [ -n "$raft" ] && within 10 has_leader; then
        in_quorum=true
        within 30 others_have_quorum || {
            echo "Restarting $unit would cost the $raft their quorum. First repair or remove:"
            echo "$voters" | awk '!$2 { print $1 }'
            exit 1
        }
    fi
elif joins && ! systemctl is-enabled --quiet "$unit"; then
    write_stamp
    exit
fi

# After a failure, systemd may still start it with this configuration, so going back to the old one needs a restart too.
rm -f "$stamp"
systemctl enable --quiet --no-reload "$unit"
systemctl daemon-reload
systemctl restart "$unit" || fail "$unit does not start:"
within 90 is_up || fail "$unit does not come up:"
! $was_ready || within 90 is_ready || fail "$unit was ready before its restart, but $url now responds with $(status):"
! $in_quorum || within 300 has_caught_up || fail "This host has not caught up with the other $raft:"
write_stamp
echo started
