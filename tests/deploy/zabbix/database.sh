#!/bin/sh
# Prints the path of a PostgreSQL data directory that holds a fresh Zabbix database. Filling one takes minutes, so it is cached.
set -eu
schema=/usr/share/zabbix-server-pgsql
version=$(dpkg-query -Wf '${Version}' zabbix-server-pgsql)
bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/zabbix-${version#*:}-postgresql-$(basename "$(dirname "$bin")")

if [ ! -d "$cache" ]; then
    echo "==> filling the Zabbix database"
    work=$(mktemp -d)
    chown postgres "$work"
    cd "$work"
    postgres() { setpriv --reuid postgres --regid postgres --clear-groups "$@"; }
    trap 'postgres "$bin/pg_ctl" -s -D "$work/data" stop 2>/dev/null || true; rm -rf "$work"' EXIT
    postgres "$bin/initdb" --no-sync --auth=trust --encoding=UTF8 --locale=C data >/dev/null
    postgres "$bin/pg_ctl" -s -D data -l log -o "-F -h '' -k $work" start
    {
        zcat "$schema/schema.sql.gz" "$schema/images.sql.gz" "$schema/data.sql.gz"
        # The host "Zabbix server" would poll an agent.
        echo 'UPDATE hosts SET status = 1 WHERE status = 0; UPDATE drules SET status = 1; ANALYZE;'
    } | "$bin/psql" -q -v ON_ERROR_STOP=1 -h "$work" -U postgres >/dev/null
    postgres "$bin/pg_ctl" -s -D data -t 600 stop
    mkdir -p "$(dirname "$cache")"
    rm -rf "$cache.new"
    mv data "$cache.new"
    mv "$cache.new" "$cache"
fi >&2
echo "$cache"
