#!/bin/sh
# The service `db`: postgres.sh FOLDER. The baseline reaches the same server by the socket FOLDER/postgres.sock.
set -eu
# PostgreSQL refuses to run as root. In this namespace root has another name, and still owns the volume.
[ "$(id -u)" != 0 ] || exec unshare --map-user=65534 --map-group=65534 sh "$0" "$@"
PATH=$(printf '%s:' /usr/lib/postgresql/*/bin)$PATH
export PGDATA="$VOLUME_DATA/pg"

if [ ! -e "$PGDATA" ]; then
    initdb --username app --auth trust
    echo 'host all app 127.0.0.6/32 trust' >>"$PGDATA/pg_hba.conf"
    sync --file-system "$PGDATA"
fi
# After a boot, another process can have the pid that these name.
rm -f "$PGDATA/postmaster.pid" "$1/.s.PGSQL.$PORT.lock"
ln -sf ".s.PGSQL.$PORT" "$1/postgres.sock"
exec postgres -p "$PORT" -k "$1" -c max_connections=300 -c shared_buffers=16MB
