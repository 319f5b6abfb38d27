#!/bin/sh
# Makes this host run a component, by `tepui init` or `tepui join`. TEPUI_JOIN_TOKEN may be empty.
# Usage: join.sh master|agent ADDRESS MASTER...
set -eu
component=$1 address=$2
shift 2
export HOME=/root

stop() {
    echo "pillar tepui:join_token: $1; set it to a token from \`tepui host token create $component --expires 1h\` on a master" >&2
    exit 1
}

if [ "$component" = agent ] && [ -e /etc/tepui/host/operator.pem ]; then
    command=$(tepui --context tepui-host --yes host token create agent --expires 10m)
    export TEPUI_JOIN_TOKEN="${command##* }"
fi
if [ -n "${TEPUI_JOIN_TOKEN:-}" ]; then
    exec tepui join "$(echo "$*" | tr ' ' ,)" --components "$component" --address "$address"
fi

[ "$component $address" = "master $1" ] || stop "this host has not joined"
shift
for master; do
    # shellcheck disable=SC2016 # The inner shell expands it.
    ! timeout 5 bash -c ': </dev/tcp/$0/5050' "$master" 2>/dev/null || stop "$master runs a master, so no second cluster is started"
done
# It prints a password and tokens, which must not reach Salt's job cache.
exec tepui init --components master --address "$address" >/dev/null
