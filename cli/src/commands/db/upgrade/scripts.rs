//! The steps of an upgrade that run beside the database. Its start script does the others.
//!
//! | in the volume | meaning |
//! | --- | --- |
//! | `upgrade/dump.gz` | a start with another version moves `live/` to `former/`, and begins empty and closed |
//! | `former/` and `upgrade/` | `live/` is only a copy: each start puts `former/` in its place first |
//! | `former/` alone | the upgrade is complete, and not confirmed |
//!
//! A closed server admits only the administrator, with another password. Every start of the former version opens it.

/// Comes before each of the others.
pub(super) const PREAMBLE: &str = r#"
cd "$VOLUME_DATA"
export PGOPTIONS="$PGOPTIONS -c default_transaction_read_only=off -c lock_timeout=0"
password=$PGPASSWORD
[ ! -f live/pg_hba.open ] || admin -c '' 2>/dev/null || PGPASSWORD=$password-closed
set_password() {
  printf "ALTER ROLE $PGUSER PASSWORD '%s'" "$(printf %s "$1" | sed "s/'/&&/g")" | admin; PGPASSWORD=$1
}
open() {
  [ -f live/pg_hba.open ] || return 0
  set_password "$password"; mv live/pg_hba.open live/pg_hba.conf; admin -c 'SELECT pg_reload_conf()' >/dev/null
}"#;

/// Prints the versions of `live/` and `former/`, the latter's revision, whether an upgrade is under way, and whether the WAL is archived.
pub(super) const STATE: &str = r#"
for file in live/PG_VERSION former/PG_VERSION former/atoll-revision; do cat $file 2>/dev/null || echo 0; done
[ -d upgrade ] || [ -f live/pg_hba.open ] && echo 1 || echo 0
[ -d archive ] && echo 1 || echo 0"#;

/// Fails for what a dump would lose, and warns of what it leaves out.
pub(super) const CHECK: &str = r#"
admin >&2 <<'END'
SELECT 'warning: these settings of ALTER SYSTEM end; put them into `database.settings`: ' || string_agg(name, ', ')
  FROM pg_file_settings WHERE sourcefile ~ 'auto.conf$' HAVING count(*) > 0;
SELECT 'warning: these replication slots end: ' || string_agg(slot_name, ', ') FROM pg_replication_slots HAVING count(*) > 0;
SELECT 'warning: these subscriptions are disabled: ' || string_agg(subname, ', ') FROM pg_subscription HAVING count(*) > 0;
END
faults=$(admin -c "SELECT 'the database ' || datname || ' allows no connections' FROM pg_database WHERE NOT datallowconn AND datname != 'template0'
  UNION SELECT 'the transaction ' || gid || ' is prepared: commit it, or roll it back' FROM pg_prepared_xacts")
[ -z "$faults" ] || { echo "$faults" >&2; exit 1; }
free=$(($(stat -f -c '%a * %S' .) / 1048576)) needed=$((2 * $(du -sm live/base 2>/dev/null | cut -f1) + 256))
[ $free -ge $needed ] || { echo "it needs $needed MiB, and the volume has $free left: raise its size, or free the host's disk" >&2; exit 1; }"#;

/// Keeps a second upgrade out.
pub(super) const BEGIN: &str =
    r#"[ ! -d former ] && mkdir upgrade 2>/dev/null || { echo "another one has begun" >&2; exit 1; }"#;

/// Closes the server, and dumps all its databases and roles. `$1` is its revision.
pub(super) const DUMP: &str = r#"
echo "$1" >live/atoll-revision
cp live/pg_hba.conf upgrade/pg_hba; sync upgrade/pg_hba; mv upgrade/pg_hba live/pg_hba.open; sync live
echo "host all $PGUSER all scram-sha-256" >live/pg_hba.conf
admin -c 'SELECT pg_reload_conf()' >/dev/null; set_password "$password-closed"
# A client may be logging in just now.
for round in $(seq 100); do
  sleep 0.5
  others=$(admin -c "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid != pg_backend_pid()")
  [ "$others" != 0 ] || break
done
[ "$others" = 0 ] || { echo "its connections don't end" >&2; exit 1; }
admin -c "SELECT pg_switch_wal()" >/dev/null
{ pg_dumpall && touch upgrade/whole; } | gzip -1 >upgrade/dump.new
[ -f upgrade/whole ]; sync upgrade/dump.new; mv upgrade/dump.new upgrade/dump.gz; sync upgrade"#;

/// Loads the dump into the new version, and opens that.
pub(super) const LOAD: &str = r#"
[ -d former ] || { echo "the deploy has not changed the major version" >&2; exit 1; }
admin -c "DROP DATABASE $PGDATABASE"
exists="/^CREATE ROLE $PGUSER;$/"
last=$({ gzip -dc upgrade/dump.gz && echo "SELECT 'loaded';"; } | LC_ALL=C sed "1,$exists{${exists}d;}" | admin | tail -1)
[ "$last" = loaded ]
vacuumdb -q --all --analyze-only --maintenance-db=template1; admin -c CHECKPOINT
mv upgrade former/dump; sync .; open; rm -rf former/dump"#;

/// Opens a server that has the data which counts.
pub(super) const ABORT: &str = r"
[ -d former ] || rm -rf upgrade
admin -c ''
[ -d upgrade ] || open";

/// Has the next start go back to `former/`.
pub(super) const UNDO: &str = "[ -d former ]; mkdir -p upgrade; sync .";

/// Takes [`UNDO`] back.
pub(super) const KEEP: &str = "[ ! -d former ] || rmdir upgrade; sync .";

/// A partly removed `former/` must never be started.
pub(super) const CONFIRM: &str =
    "[ ! -d upgrade ]; rm -rf upgrade.done; mv former upgrade.done; sync .; rm -rf upgrade.done";
