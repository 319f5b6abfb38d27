#!/bin/sh
# Takes over the data directory, drops root, and initializes an empty directory, for which it demands a password.
set -eu
[ "$1" = postgres ] || exec "$@"
# The original also reads it only once, while it is root.
if [ -n "${POSTGRES_PASSWORD_FILE:-}" ]; then
    POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
    export POSTGRES_PASSWORD
    unset POSTGRES_PASSWORD_FILE
fi
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA"
    chown -R postgres "$PGDATA" /var/run/postgresql
    chmod 700 "$PGDATA"
    exec gosu postgres "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:?a new database needs a password for its superuser}" >/tmp/password
    initdb --username=postgres --pwfile=/tmp/password --auth=trust --encoding=UTF8 --no-sync
    rm /tmp/password
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
