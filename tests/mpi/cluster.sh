# shellcheck shell=sh
# Starts a cluster inside a test's namespaces, with its logs in $logs. Each of four agents has its own network, host name
# and directories.
# shellcheck disable=SC2016 # The hosts expand their variables.
: "${logs:?}"
export TEPUI_MASTER=10.9.0.1:5050 HOME=/run/client

fail() {
    echo "$1; see $logs" >&2
    exit 1
}

await() {
    for _ in $(seq 600); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.2
    done
    fail "timed out waiting for: $*"
}

# expect OUTPUT COMMAND...
expect() {
    expected=$1
    shift
    output=$("$@") || fail "status $? from $*: $output"
    [ "$output" = "$expected" ] || fail "expected '$expected' from $*, got '$output'"
}

start_agent() {
    ip netns add "host$1"
    ip link add "link$1" type veth peer eth0 netns "host$1"
    ip link set "link$1" master switch up
    nsenter --net="/run/netns/host$1" unshare --uts --ipc --mount sh -ec '
        hostname "$1"
        ip address add "$2/24" dev eth0
        ip link set eth0 up
        ip link set lo up
        # As with Docker, every host has this address too.
        ip link add docker0 type bridge
        ip address add 172.17.0.1/16 dev docker0
        ip link set docker0 up
        for directory in /run /dev/shm /var/tmp; do
            mount -t tmpfs -o mode=755 tmpfs "$directory"
        done
        chmod 1777 /dev/shm /var/tmp
        # No host can resolve the name of another.
        printf "127.0.0.1 localhost\n$2 $1\n" >/run/hosts
        mount --bind /run/hosts /etc/hosts
        exec tepui server agent --master="$TEPUI_MASTER" --ip="$2" --hostname="$1" --work_dir="/var/tmp/$1" \
            --containerizers=process --resources="cpus:2;mem:2048;disk:1024"' sh "host$1" "10.9.0.1$1" >"$logs/host$1" 2>&1 &
}

has_all_agents() {
    [ "$(tepui agents | grep -c active)" = 4 ]
}

mount -t tmpfs tmpfs /run
mkdir "$HOME"
cd "$HOME" || exit
ip link set lo up
ip link add switch type bridge
ip address add 10.9.0.1/24 dev switch
ip link set switch up
tepui server master --ip=10.9.0.1 --hostname=10.9.0.1 --work_dir=/run/master >"$logs/master" 2>&1 &
tepui server chronos --master="$TEPUI_MASTER" --hostname=127.0.0.1 >"$logs/chronos" 2>&1 &
for host in 1 2 3 4; do
    start_agent "$host"
done
await has_all_agents
