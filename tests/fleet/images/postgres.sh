#!/bin/sh
# Initializes an empty volume and starts PostgreSQL, as the official image does.
set -eu
volume="${PGDATA%/*}"
# PostgreSQL's own lock file does not work across PID namespaces, so record any second server.
exec 9<"$volume"
flock --nonblock 9 || touch "$volume/two-servers"
chown postgres "$volume"
if [ ! -d "$PGDATA" ]; then
    new="$PGDATA.new"
    rm -rf "$new"
    su postgres -c "$BIN/initdb --auth trust --no-sync --wal-segsize 1 $new"
    echo 'host all all all trust' >>"$new/pg_hba.conf"
    if [ -n "${POSTGRES_DB:-}" ]; then
        echo "create database $POSTGRES_DB" | su postgres -c "$BIN/postgres --single -F -D $new"
    fi
    mv "$new" "$PGDATA"
fi
# A lab node keeps its page cache when it is killed, so fsync would only cost time.
exec su postgres -c "exec $BIN/postgres -F -h '*' -B 8MB -c min_wal_size=2MB -c max_wal_size=4MB"
