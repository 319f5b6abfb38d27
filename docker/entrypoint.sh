#!/bin/sh
# The entry point of the server images: `entrypoint COMPONENT FLAG...`. It translates the variables that only images have,
# tells the health check where the server listens, drops root where it can, and executes the server.
set -eu
component=$1
shift
# Writable for every user, also with a read-only root file system. The containers of a pod share it.
state=/dev/shm/tepui-$component

say() { echo "tepui-$component: $*" >&2; }
fail() {
    say "$@"
    exit 1
}

# variable NAME: prints an environment variable. As for the servers, the case of its name does not matter.
variable() {
    awk -v name="$1" 'BEGIN { for (it in ENVIRON) if (tolower(it) == tolower(name)) { print ENVIRON[it]; exit } exit 1 }'
}

# argument NAME FLAG...: prints the value of --NAME, and fails if the flag is absent.
argument() {
    name=$1
    while shift && [ $# -gt 0 ]; do
        case $1 in
        "--$name="*) printf '%s\n' "${1#*=}" && return ;;
        "--$name") printf '%s\n' "${2:-}" && return ;;
        esac
    done
    return 1
}

# setting NAME FLAG...: prints the value that a master, an agent or a scheduler will use, if it is not the default.
setting() {
    case $component in master | agent) prefix=mesos ;; *) prefix=$component ;; esac
    file=/etc/tepui-$component/$1
    value=$(argument "$@" || variable "tepui_$1" || variable "${prefix}_$1" || { [ "$1" = ip ] && variable libprocess_ip; } ||
        { [ -f "$file" ] && echo "file://$file"; } || variable "tepui_else_$1") || return
    case $value in
    file://*) grep -v '^#' "${value#file://}" | tr -d '\r\n' ;;
    *) printf '%s\n' "$value" ;;
    esac
}

# dns_setting KEY FLAG...: prints an address or a port from the JSON file of `tepui dns --config`.
dns_setting() {
    key=$1
    shift
    file=$(argument config "$@") &&
        tr -d ' \t\r\n' <"$file" | grep -ioE "\"$key\":\"?[0-9a-f.:]+" | cut -d: -f2- | tr -d '"' | grep .
}

# save NAME: writes standard input to a file in $state that only this user can read.
save() {
    rm -f "$state.$1"
    (umask 077 && cat >"$state.$1")
}

# check_at ADDRESS PORT PATH
check_at() {
    case $1 in
    0.0.0.0) host=127.0.0.1 ;;
    ::) host='[::1]' ;;
    *:*) host="[$1]" ;;
    *) host=$1 ;;
    esac
    echo "http://$host:$2$3" | save health
}

json_string() { printf '"%s"' "$(printf %s "$1" | sed 's/["\\]/\\&/g')"; }
credential() { printf '{"principal": %s, "secret": %s}' "$(json_string "${PRINCIPAL:-root}")" "$(json_string "$SECRET")"; }

# unprivileged CAPABILITY...: sets $drop to a command prefix that runs as the image's user, and keeps those of the
# capabilities that the container has.
unprivileged() {
    # The full path keeps the shell from running busybox's setpriv, which cannot change the user.
    drop="/usr/bin/setpriv --reuid=65532 --regid=65532 --clear-groups --no-new-privs"
    keep=-all
    for capability; do
        if $drop "--inh-caps=+$capability" "--ambient-caps=+$capability" true 2>/dev/null; then keep=$keep,+$capability; fi
    done
    drop="$drop --inh-caps=$keep --ambient-caps=$keep"
}

# For a directory that holds only generated files.
hand_over_work_dir() {
    work_dir=$(argument work_dir "$@")
    mkdir -p "$work_dir" && chown 65532:65532 "$work_dir"
}

# Root is kept for what only root can use: the data of an image that ran as root, or a secret file.
choose_master_user() {
    unprivileged sys_nice
    work_dir=$(setting work_dir "$@" || true)
    for dir in "$work_dir" "$(setting log_dir "$@" || true)"; do
        # Docker creates a missing mount source for root. The master reports a directory that it cannot write to.
        if [ -n "$dir" ] && mkdir -p "$dir" 2>/dev/null && [ -z "$(ls -A "$dir")" ]; then chown 65532:65532 "$dir" || true; fi
    done
    [ ! -e "$state.credentials" ] || chown 65532 "$state.credentials"
    if [ -e "$work_dir/replica" ] && ! $drop test -w "$work_dir/replica"; then
        reason="cannot write to $work_dir/replica"
    elif reason=$(TEPUI_CHECK=true $drop tepui-master "$@" 2>&1) || ! TEPUI_CHECK=true tepui-master "$@" >/dev/null 2>&1; then
        return
    fi
    say "running as root until user 65532 has access to the data and the secrets: $reason"
    drop=
}

# Prints a part of what an agent would detect, for HOST_SHARE=INDEX/COUNT.
share_of_host() {
    work_dir=$(setting work_dir "$@")
    mkdir -p "$work_dir"
    awk -v share="$HOST_SHARE" -v cpus="$(nproc)" -v blocks="$(stat -f -c '%b %S' "$work_dir")" '
        # Rounded down, since an agent does not start if its resources have changed, and totals vary slightly between boots.
        function part(total, reserve, unit) {
            total = (total < 2 * reserve ? total / 2 : total - reserve) / count
            return total < unit ? total : int(total / unit) * unit
        }
        /^MemTotal:/ {
            split(share, numbers, "/"); number = numbers[1] + 0; count = numbers[2] + 0
            if (share !~ /^[0-9]+\/[0-9]+$/ || number < 1 || number > count || count > 100) exit 1
            split(blocks, disk, " "); ports = int(1001 / count); first = 31000 + (number - 1) * ports
            printf "cpus:%.2f;mem:%d;disk:%d;ports:[%d-%d]\n", int(cpus * 100 / count) / 100, part($2 / 1024, 1024, 64),
                part(disk[1] * disk[2] / 1048576, 5120, 1024), first, first + ports - 1
        }' /proc/meminfo
}

configure_scheduler() {
    if setting ssl_keystore_path "$@" >/dev/null && ! setting tls_cert_file "$@" >/dev/null; then
        fail "Java keystores are not supported. Replace the two SSL_KEYSTORE variables with TEPUI_TLS_CERT_FILE," \
            "TEPUI_TLS_KEY_FILE and TEPUI_TLS_CA_FILE, which name PEM files, and give the masters certificates from that CA." \
            "\`keytool -importkeystore -deststoretype PKCS12\` and \`openssl pkcs12 -nodes\` convert a keystore."
    fi
    if [ -n "${SECRET:-}" ]; then
        printf %s "$SECRET" | save secret
        export TEPUI_ELSE_MESOS_AUTHENTICATION_PRINCIPAL="${PRINCIPAL:-root}"
        export TEPUI_ELSE_MESOS_AUTHENTICATION_SECRET_FILE="$state.secret"
    fi
    # There is one port, so with a certificate it is the HTTPS port.
    if setting tls_cert_file "$@" >/dev/null && port=$(setting https_port "$@"); then
        export TEPUI_ELSE_HTTP_PORT="$port"
        unset MARATHON_HTTPS_PORT CHRONOS_HTTPS_PORT
    fi
    # A scheduler that has an address in the cluster is meant to be reached from other hosts.
    case ${LIBPROCESS_IP:-} in '' | 127.* | ::1 | localhost) ;; *) export TEPUI_ELSE_HTTP_ADDRESS=0.0.0.0 ;; esac
}

# keep_data VOLUME ENTRY FLAG...: refuses to start without the data in the image's volume. Earlier images used that
# volume whatever the environment said.
keep_data() {
    volume=$1 entry=$2
    shift 2
    work_dir=$(setting work_dir "$@" || true)
    [ ! -e "$volume/$entry" ] || [ -e "$work_dir/$entry" ] || argument work_dir "$@" >/dev/null ||
        fail "the data is in $volume, but the work directory is set to $work_dir; remove that setting or move the data"
}

drop=
is_root() { [ "$(id -u)" = 0 ]; }
case $component in
master)
    keep_data /var/lib/tepui replica "$@"
    # The two switches would open the other endpoints of a master that has its own credentials file.
    if [ -n "${SECRET:-}" ] && ! setting credentials "$@" >/dev/null; then
        printf '{"credentials": [%s]}' "$(credential)" | save credentials
        export TEPUI_ELSE_CREDENTIALS="$state.credentials" TEPUI_ELSE_AUTHENTICATE_AGENTS=true
        export TEPUI_ELSE_AUTHENTICATE_HTTP_FRAMEWORKS=true TEPUI_ELSE_SECRET_STORE_PRINCIPAL="${PRINCIPAL:-root}"
    fi
    check_at "$(setting ip "$@" || echo 127.0.0.1)" "$(setting port "$@" || echo 5050)" /health
    if is_root; then choose_master_user "$@"; fi
    set -- tepui-master "$@"
    ;;
agent)
    keep_data /var/lib/tepui-agent meta "$@"
    if [ -n "${SECRET:-}" ]; then
        credential | save credential
        export TEPUI_ELSE_CREDENTIAL="$state.credential"
    fi
    if [ -n "${HOST_SHARE:-}" ]; then
        TEPUI_ELSE_RESOURCES=$(share_of_host "$@") || fail "HOST_SHARE: expected INDEX/COUNT with at most 100 agents, such as 1/3"
        export TEPUI_ELSE_RESOURCES
    fi
    # The agent API runs commands as root, so other hosts need an account for it, unless a flag turns that off.
    is_open() { TEPUI_CHECK=true tepui-agent "$@" 2>&1 | grep -q 'the agent is open'; }
    if ! setting authenticate_http_readwrite "$@" >/dev/null && is_open "$@"; then
        export TEPUI_ELSE_AUTHENTICATE_HTTP_READWRITE=true
        if ! setting http_credentials "$@" >/dev/null; then
            [ -n "${SECRET:-}" ] || SECRET=$(cat /proc/sys/kernel/random/uuid)
            printf '{"credentials": [%s]}' "$(credential)" | save accounts
            export TEPUI_ELSE_HTTP_CREDENTIALS="$state.accounts"
            # --no-authenticate_http_readwrite outranks these defaults.
            is_open "$@" || say "the agent API admits only the account ${PRINCIPAL:-root}; set MESOS_HTTP_CREDENTIALS for others"
        fi
    fi
    check_at "$(setting ip "$@" || echo 127.0.0.1)" "$(setting port "$@" || echo 5051)" /health
    set -- tepui-agent "$@"
    ;;
marathon | chronos)
    configure_scheduler "$@"
    if [ "$component" = marathon ]; then port=8080; else port=4400; fi
    # Unlike /ping, this does not depend on a leader.
    check_at "$(setting http_address "$@" || echo 127.0.0.1)" "$(setting http_port "$@" || echo "$port")" /ui/
    set -- "tepui-$component" "$@"
    ;;
dns)
    argument work_dir "$@" >/dev/null || set -- --work_dir=/var/lib/tepui/dns "$@"
    check_at "$(argument listen "$@" || dns_setting httplistener "$@" || echo 127.0.0.1)" \
        "$(argument http_port "$@" || dns_setting httpport "$@" || echo 8123)" /health
    if is_root; then
        unprivileged net_bind_service
        # The server also runs without a directory that it can write to.
        hand_over_work_dir "$@" || true
    fi
    set -- tepui dns "$@"
    ;;
consul)
    argument work_dir "$@" >/dev/null || set -- --work_dir=/var/lib/tepui/consul "$@"
    { argument consul "$@" || echo "${CONSUL_HTTP_ADDR:-127.0.0.1:8500}"; } | save health
    set -- tepui consul "$@"
    ;;
lb)
    argument work_dir "$@" >/dev/null || set -- --work_dir=/var/lib/tepui/lb "$@"
    for pair in "vip=${KEEPALIVED_VIRTUAL_IP:-}" "vip_interface=${KEEPALIVED_INTERFACE:-}" "vip_priority=${KEEPALIVED_PRIORITY:-}"; do
        [ -z "${pair#*=}" ] || argument "${pair%%=*}" "$@" >/dev/null || set -- "--$pair" "$@"
    done
    [ -z "${KEEPALIVED_PASSWORD:-}" ] || say "ignoring KEEPALIVED_PASSWORD: VRRP version 3 has no passwords"
    check_at "$(argument bind "$@" || echo 127.0.0.1)" "$(argument stats_port "$@" || echo 9090)" /_haproxy_health_check
    if is_root; then
        if argument vip "$@" >/dev/null; then unprivileged net_bind_service net_admin net_raw; else unprivileged net_bind_service; fi
        hand_over_work_dir "$@"
    fi
    set -- tepui lb "$@"
    ;;
esac
unset SECRET
# shellcheck disable=SC2086 # A command prefix, or nothing.
exec $drop "$@"
