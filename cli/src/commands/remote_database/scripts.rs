//! The shell scripts that run beside a database, with its own client programs.
//!
//! An import has two steps. `stage` loads the dump beside the data that is in use, and `commit` exchanges the two. So a
//! dump that is cut off or refused changes nothing. `$1` is the name of the staged copy.

use crate::args::Database;

pub(in crate::commands) struct Scripts {
    /// Finds the credentials in the instance's environment, by the names of `atoll add` or of the official images.
    pub login: &'static str,
    pub client: &'static str,
    /// Shell functions that the other scripts call.
    pub functions: &'static str,
    /// Writes a dump. `$1` is `sql` if plain text is wanted.
    pub export: &'static str,
    /// Writes a dump of another server. Its input has the lines of `atoll db import`, which the audit log must not have.
    pub fetch: &'static str,
    /// Reads a dump. `$2` is `sql` for plain text. An archive of PostgreSQL follows a line with its settings.
    pub stage: &'static str,
    /// Prints what the database has afterwards.
    pub commit: &'static str,
    pub discard: &'static str,
    /// Prints the number of tables or keys.
    pub count: &'static str,
}

impl Scripts {
    pub(super) const fn of(database: Database) -> &'static Self {
        match database {
            Database::Postgres => &POSTGRES,
            Database::Redis => &REDIS,
            Database::Mysql => &MYSQL,
        }
    }
}

/// Comes before `stage`, and ends it before the database's disk is full: PostgreSQL would stop then.
pub(in crate::commands) const SPACE_GUARD: &str = r#"
data=${VOLUME_DATA:-${PGDATA:-/var/lib/mysql}}
while sleep 0.2 && kill -0 $$ 2>/dev/null && space=$(stat -f -c '%a %b %S' "$data" 2>/dev/null); do
  set -- $space
  [ $(($1 * $3 >> 20)) -lt 128 ] && [ $(($1 * 4)) -lt $2 ] || continue
  echo "the volume has no room for the dump beside the present data: raise its size, or free the host's disk" >&2
  kill $$; break
done >/dev/null &"#;

/// Has PostgreSQL finish its WAL segment, and waits until the host has archived that. The transaction before it lets a
/// recovery see that it has passed any earlier time.
pub(super) const FLUSH_WAL: &str = r#"
segment=$(admin -c "SELECT txid_current() WHERE txid_current() < 0" -c "SELECT pg_walfile_name(pg_switch_wal())")
waited=0
while [ -f "$VOLUME_DATA/live/pg_wal/archive_status/$segment.ready" ] || [ -f "$VOLUME_DATA/archive/$segment.gz" ]; do
  [ $((waited += 1)) -lt 450 ] || { echo "the backup storage has not taken them within 90 s" >&2; exit 1; }
  sleep 0.2
done
[ -d "$VOLUME_DATA/archive" ] || { echo "it is interrupted until the next backup" >&2; exit 1; }"#;

const POSTGRES: Scripts = Scripts {
    login: r#"export PGHOST=127.0.0.1 PGPORT="$PORT" PGUSER="${PGUSER:-${POSTGRES_USER:-postgres}}"
export PGDATABASE="${PGDATABASE:-${POSTGRES_DB:-$PGUSER}}" PGPASSWORD="${PGPASSWORD:-$POSTGRES_PASSWORD}""#,
    client: r#"[ -t 0 ] || set -- -v ON_ERROR_STOP=1 "$@"; exec psql "$@""#,
    functions: r#"export PGOPTIONS="-c client_min_messages=warning -c statement_timeout=0 -c default_transaction_read_only=off"
admin() { psql -qAtX -v ON_ERROR_STOP=1 -v live="$PGDATABASE" -d template1 "$@"; }"#,
    export: r#"
admin >&2 <<'END'
SELECT 'warning: the dump lacks the server''s other databases: ' || string_agg(datname, ', ') FROM pg_database
  WHERE NOT datistemplate AND datname NOT IN (:'live', 'postgres') AND datname !~ '^atoll_import_' HAVING count(*) > 0
END
[ "$1" != sql ] || exec pg_dump
exec pg_dump --format=custom"#,
    fetch: r#"
unset PGHOST PGPORT PGUSER PGDATABASE PGPASSWORD PGOPTIONS
IFS= read -r url
PGCONNECT_TIMEOUT=30 exec pg_dump --no-password --format=custom --dbname="$url""#,
    stage: r#"
admin -v staged="$1" <<'END'
SELECT format('DROP DATABASE %I', datname) FROM pg_database d
  WHERE datname ~ '^atoll_import_' AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE datid = d.oid) \gexec
CREATE DATABASE :"staged" TEMPLATE template0;
END
[ "$2" != sql ] || exec psql -qX -v ON_ERROR_STOP=1 -o /dev/null -d "$1" -f -
IFS= read -r settings; printf '%s\n' "$settings" | admin -d "$1"
exec pg_restore --exit-on-error --clean --if-exists --no-owner --no-acl --no-tablespaces --no-subscriptions -d "$1""#,
    commit: r#"
tables=$(admin -d "$1" -c ANALYZE -c "SELECT count(*) FROM pg_stat_user_tables")
[ "$tables" != 0 ] || { echo "the dump has no tables" >&2; exit 1; }
former=$(echo "SELECT oid FROM pg_database WHERE datname = :'live'" | admin)
# A rename keeps new connections out, and waits for those that exist.
admin -1 -v staged="$1" -v replaced="$1_replaced" -v former="$former" -f - <<'END' &
SET lock_timeout = '20s';
ALTER DATABASE :"live" RENAME TO :"replaced";
ALTER DATABASE :"staged" RENAME TO :"live";
SELECT oid AS present FROM pg_database WHERE datname = :'live' \gset
UPDATE pg_db_role_setting new SET setconfig = new.setconfig || ARRAY(SELECT one FROM unnest(old.setconfig) one
    WHERE split_part(one, '=', 1) NOT IN (SELECT split_part(other, '=', 1) FROM unnest(new.setconfig) other))
  FROM pg_db_role_setting old WHERE (new.setdatabase, old.setdatabase, old.setrole) = (:present, :former, new.setrole);
UPDATE pg_db_role_setting SET setdatabase = :present
  WHERE setdatabase = :former AND setrole NOT IN (SELECT setrole FROM pg_db_role_setting WHERE setdatabase = :present);
END
while kill -0 $! 2>/dev/null; do
  admin -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datid = $former" >/dev/null || true
  sleep 0.1
done
wait $!
admin -c "DROP DATABASE $1_replaced" || echo "warning: the former data is still in the database $1_replaced" >&2
echo "$tables table""#,
    discard: r#"
admin -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '$1'" -c "DROP DATABASE IF EXISTS $1" -c CHECKPOINT"#,
    count: r#"admin -d "$PGDATABASE" -c "SELECT count(*) FROM pg_stat_user_tables""#,
};

const MYSQL: Scripts = Scripts {
    login: r#"db=${MYSQL_DATABASE:-$MARIADB_DATABASE}; user=${MYSQL_ADMIN:-${MYSQL_USER:-$MARIADB_USER}}
pw=${MYSQL_PASSWORD:-$MARIADB_PASSWORD}; root_pw=${MYSQL_ROOT_PASSWORD:-$MARIADB_ROOT_PASSWORD}; [ -n "$user" ] || pw=$root_pw
export MYSQL_PWD="${MYSQL_PWD:-$pw}"; client=$(command -v mariadb || echo mysql)"#,
    client: r#"exec "$client" -h 127.0.0.1 -P "$PORT" -u "${user:-root}" ${db:+"--database=$db"} "$@""#,
    functions: r#"[ -n "$db" ] || { echo "the service names no database: set MYSQL_DATABASE" >&2; exit 1; }
# In the official images, only root can make a second database.
[ -z "$root_pw" ] || { user=root; MYSQL_PWD=$root_pw; }
server="-h127.0.0.1 -P$PORT -u${user:-root} --default-character-set=utf8mb4 --max-allowed-packet=1G"
dumper=$(command -v mariadb-dump || echo mysqldump)
whole="--single-transaction --routines --events --hex-blob --no-tablespaces"
! "$dumper" --help | grep -q set-gtid-purged || dumper="$dumper --set-gtid-purged=OFF --column-statistics=0"
sql() { "$client" $server -NBr "$@"; }
each() { sql -e "SELECT CONCAT($1) FROM information_schema.$2"; }
quoted() { echo "'\`', REPLACE($1, '\`', '\`\`'), '\`'"; }"#,
    export: r#"
each "'warning: the dump lacks the database ', schema_name" "schemata WHERE schema_name NOT LIKE 'atoll_import_%'
  AND schema_name NOT IN ('$db', 'mysql', 'sys', 'information_schema', 'performance_schema')" >&2
exec $dumper $server $whole "$db""#,
    fetch: r#"
for name in url host port user MYSQL_PWD db; do IFS= read -r "$name"; done
[ -n "$db" ] || { echo "the URL names no database" >&2; exit 1; }
exec $dumper --protocol=tcp --host="$host" --port="${port:-3306}" --user="$user" --default-character-set=utf8mb4 \
  --max-allowed-packet=1G $whole -- "$db""#,
    stage: r#"
each "'DROP DATABASE ', $(quoted schema_name), ';'" "schemata WHERE schema_name LIKE 'atoll\_import\_%'
  AND NOT EXISTS (SELECT 1 FROM information_schema.processlist WHERE db = schema_name)" </dev/null | sql
each "'CREATE DATABASE $1 COLLATE ', default_collation_name" "schemata WHERE schema_name = '$db'" </dev/null | sql
exec "$client" $server --binary-mode --comments --database="$1" >/dev/null"#,
    commit: r#"
tables=$(each "COUNT(*)" "tables WHERE table_schema = '$1' AND table_type != 'VIEW'")
[ "$tables" != 0 ] || { echo "the dump has no tables" >&2; exit 1; }
# Only tables can move to another database, and only without triggers. The other objects are made anew.
definitions() {
  $dumper $server --force --no-tablespaces --skip-lock-tables --no-data --no-create-info --routines --events "$1" || return
  each table_name "views WHERE table_schema = '$1'" | tr '\n' '\0' |
    xargs -0r $dumper $server --force --no-tablespaces --skip-lock-tables --no-data --skip-triggers "$1"
}
removals() {
  each "'DROP TRIGGER \`$1\`.', $(quoted trigger_name), ';'" "triggers WHERE trigger_schema = '$1'"
  each "'DROP VIEW \`$1\`.', $(quoted table_name), ';'" "views WHERE table_schema = '$1'"
  each "'DROP EVENT \`$1\`.', $(quoted event_name), ';'" "events WHERE event_schema = '$1'"
  each "'DROP ', routine_type, ' \`$1\`.', $(quoted routine_name), ';'" "routines WHERE routine_schema = '$1'"
}
moves() {
  each "'\`$1\`.', $(quoted table_name), ' TO \`$2\`.', $(quoted table_name), ','" "tables WHERE table_schema = '$1' AND table_type != 'VIEW'"
}
new=$(definitions "$1")
old=$(definitions "$db" 2>/dev/null) || true
renames=$(moves "$db" "$1_replaced" && moves "$1" "$db")
removals "$1" | sql
sql -e "CREATE DATABASE $1_replaced"
exchange="SET SESSION lock_wait_timeout = 20; $(removals "$db") RENAME TABLE ${renames%,};"
trap '' TERM HUP
# An open transaction would hold the rename back.
each "'KILL ', id, ';'" "processlist WHERE db = '$db'" | sql --force 2>/dev/null || true
printf '%s\n' "$exchange" | sql || { printf '%s\n' "$old" | sql --force "$db" 2>/dev/null; exit 1; }
printf '%s\n' "$new" | sql --comments "$db" || { echo "the tables are the dump's, without some of its views, triggers or routines" >&2; exit 1; }
sql -e "SET foreign_key_checks = 0; DROP DATABASE $1_replaced; DROP DATABASE $1" || echo "warning: the former data is still in the database $1_replaced" >&2
echo "$tables table""#,
    discard: r#"
each "'KILL ', id, ';'" "processlist WHERE db = '$1'" | sql --force 2>/dev/null || true
sql -e "DROP DATABASE IF EXISTS $1; DROP DATABASE IF EXISTS $1_replaced""#,
    count: r#"each "COUNT(*)" "tables WHERE table_schema = '$db'""#,
};

const REDIS: Scripts = Scripts {
    login: "",
    client: r#"exec redis-cli -p "$PORT" "$@""#,
    functions: r#"live() { redis-cli -e -p "$PORT" "$@"; }
has() { live info "$1" | tr -d '\r' | grep -qx "$2"; }
folder=${TMPDIR:-/tmp}/$1
snapshot() {
  file=$(mktemp); trap 'rm -f "$file"' EXIT; trap 'exit 1' TERM HUP
  messages=$(redis-cli "$@" --rdb "$file" 2>&1) || { echo "$messages" >&2; exit 1; }
  cat "$file"
}"#,
    export: r#"snapshot -p "$PORT""#,
    fetch: r#"
unset REDISCLI_AUTH
IFS= read -r url
snapshot --no-auth-warning -u "$url""#,
    stage: r#"
mkdir -m 700 "$folder"
exec cat >"$folder/dump.rdb""#,
    commit: r#"
# A second server loads the snapshot, and the database becomes its replica for one synchronization.
port=$((20000 + $$ % 10000))
set -- --port $port --bind 127.0.0.1 --unixsocket s --dir "$folder" --save '' --repl-diskless-sync-delay 0 --logfile log
for module in /usr/local/lib/redis/modules/*.so; do [ ! -f "$module" ] || set -- "$@" --loadmodule "$module"; done
has replication role:master || { echo "the database is a replica" >&2; exit 1; }
cd "$folder"
redis-server "$@" --databases "$(live config get databases | tail -1)" >/dev/null &
trap 'live replicaof no one >/dev/null || true; kill -9 $! 2>/dev/null || true; wait; rm -rf "$folder" || true' EXIT; trap 'exit 1' TERM HUP
pause() { sleep 0.1; kill -0 $! 2>/dev/null || { grep ' # ' log | tail -5 >&2; exit 1; }; }
until [ "$(REDISCLI_AUTH= redis-cli -s s ping 2>/dev/null)" = PONG ]; do pause; done
keys=$(REDISCLI_AUTH= redis-cli -s s info keyspace 2>/dev/null | tr -d '\r' | sed -n 's/.*:keys=\([0-9]*\).*/\1 +/p')
[ -n "$keys" ] || { echo "the snapshot has no keys" >&2; exit 1; }
live replicaof 127.0.0.1 $port >/dev/null
waited=0
until has replication master_link_status:up; do
  pause
  has replication master_sync_in_progress:1 || [ $((waited += 1)) -lt 300 ] || { echo "the database does not synchronize" >&2; exit 1; }
done
live replicaof no one >/dev/null
# Until its append-only file is rewritten, a restart would bring the former data back.
has persistence aof_enabled:1 || live save >/dev/null
while has persistence 'aof_rewrite_\(in_progress\|scheduled\):1'; do pause; done
has persistence aof_last_bgrewrite_status:ok || { echo "the database has the snapshot's keys, and can't write them to its disk" >&2; exit 1; }
echo "$(($keys 0)) key""#,
    discard: r#"rm -rf "$folder""#,
    count: "live dbsize",
};
