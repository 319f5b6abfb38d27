#!/bin/sh
# Tests the Zabbix templates and `tepui probe` with a real Zabbix 6.0 server. Needs root on Debian 12.
# TEPUI_BIN names the directory with the binaries (default: the unpacked archive in target/dist).
set -eu
cd "$(dirname "$0")/../../.."
if [ "$(id -u)" != 0 ]; then
    echo "$0 needs root" >&2
    exit 1
fi
TEPUI_BIN=$(realpath -e "${TEPUI_BIN:-$(echo target/dist/tepui-*-linux-*/bin)}")

missing=
# zabbix-agent contains zabbix_sender.
for package in zabbix-server-pgsql zabbix-frontend-php zabbix-agent php-cli php-pgsql postgresql openssl iproute2; do
    [ "$(dpkg-query -Wf '${db:Status-Status}' $package 2>/dev/null)" = installed ] || missing="$missing $package"
done
if [ -n "$missing" ]; then
    # Debian starts and enables the services of a new package. This test starts its own.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e $policy ]; then
        trap 'rm -f $policy' EXIT
        trap 'exit 130' INT TERM
        printf '#!/bin/sh\nexit 101\n' >$policy
        chmod +x $policy
    fi
    enabled() { ls /etc/systemd/system/multi-user.target.wants 2>/dev/null || true; }
    before=$(enabled)
    # shellcheck disable=SC2086 # One argument for each package.
    scripts/packages.sh $missing
    for unit in $(enabled | grep -E '^(zabbix|apache2|postgresql)'); do
        echo "$before" | grep -qxF "$unit" || systemctl disable "$unit"
    done
fi

database=$(tests/deploy/zabbix/database.sh)
# The namespaces have only a loopback interface, and all their processes end with the test.
unshare --net --mount --pid --fork --kill-child --mount-proc python3 tests/deploy/zabbix/test_server.py "$TEPUI_BIN" "$database"
