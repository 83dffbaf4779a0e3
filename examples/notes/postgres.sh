#!/bin/sh
# The primary in $PRIMARY_REGION, and a streaming replica of it in any other region. Only this app's services can
# connect, so there is no password.
set -eu
PATH="$(echo /usr/lib/postgresql/*/bin):$PATH"
export PGDATA="$VOLUME_DATA/pg"

if [ ! -e "$PGDATA" ]; then
    # A start that is interrupted must not leave half a database.
    new=$PGDATA.new
    rm -rf "$new"
    if [ "$ATOLL_REGION" = "$PRIMARY_REGION" ]; then
        initdb -U app -D "$new"
        echo "create table notes (text text); create table visits (at timestamptz)" | postgres --single -D "$new" postgres
    else
        primary=$PRIMARY_REGION.db.$ATOLL_APP.internal
        for _ in $(seq 120); do pg_isready -q -h "$primary" -U app && break; sleep 0.5; done
        pg_basebackup -h "$primary" -U app -D "$new" --write-recovery-conf --checkpoint=fast
    fi
    mv "$new" "$PGDATA"
fi
exec postgres -k '' -c wal_keep_size=1GB
