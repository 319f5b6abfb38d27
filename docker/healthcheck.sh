#!/bin/sh
# The health check of the server images: `healthcheck COMPONENT`. It needs neither credentials nor certificates.
set -eu
if ! url=${HEALTH_URL:-$(cat "/dev/shm/tepui-$1.health" 2>/dev/null)}; then
    echo "not checked, because the image's entry point was replaced; set HEALTH_URL"
    exit 0
fi

if [ "$1" = consul ]; then
    # The bridge has no port. It works while it is connected both to Consul and to a master.
    address=${url#*://}
    address=${address%%/*}
    case $address in
    *:*[0-9]) port=${address##*:} ;;
    *) case $url in https:*) port=443 ;; *) port=80 ;; esac ;;
    esac
    sockets=$(for pid in $(pidof tepui); do stat -L -c ' %i ' "/proc/$pid/fd/"* 2>/dev/null || true; done | tr -d '\n')
    # The columns of the socket table are the remote address, the state (01 is ESTABLISHED) and the inode.
    peers=$(cat /proc/net/tcp* | awk -v own="$sockets" '$4 == "01" && index(own, " " $10 " ") { print $3 }')
    consul=$(printf ':%04X$' "$port")
    echo "$peers" | grep -q "$consul" || { echo "not connected to Consul" && exit 1; }
    echo "$peers" | grep -qv "$consul" || { echo "not connected to a master" && exit 1; }
    exit 0
fi

status=$(curl -q --silent --show-error --globoff --noproxy '*' --max-time 4 --output /dev/null --write-out '%{http_code}' "$url") || exit 1
echo "$url: $status"
# The server answers 400 if it requires TLS, and 401 if it requires an account.
case $status in 200 | 400 | 401) ;; *) exit 1 ;; esac
