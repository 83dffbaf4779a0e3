//! The order in which a Compose file's services and migrations start.

use super::*;

#[test]
fn a_service_knows_who_runs_the_migration_that_it_awaits() {
    let waiter = "{ image: a, command: serve, depends_on: { migrate: { condition: service_completed_successfully } } }";
    let text = format!("services:\n  web: {waiter}\n  api: {waiter}\n  migrate: {{ image: a, command: up }}");
    assert_eq!(deployed(&text, &[]).1.awaited_commands, [("api".to_owned(), "web".to_owned())].into());
}

#[test]
fn a_sole_database_starts_first_and_its_scripts_are_clients() {
    let text = "services:\n  db: { image: 'postgres:17' }\n  migration-worker: { image: a }\n  \
                dump: { image: 'postgres:17', command: [bash, /job.sh], volumes: ['./job.sh:/job.sh:ro'] }";
    let (manifest, import) = deployed(text, &[("job.sh", "set -e\npg_dump -h db | upload")]);
    assert_eq!((port(&manifest, "dump").1, import.start_first), (Protocol::None, vec!["db".to_owned()]));
    assert!(service(&manifest, "migration-worker").schedule.is_none());
    let (manifest, import) =
        deployed(text, &[("job.sh", "pg_isready -h db\npg_basebackup -h db\nexec postgres")]);
    assert_eq!((port(&manifest, "dump").1, import.start_first.len()), (Protocol::Tcp, 0));
}

#[test]
fn a_migration_with_an_image_of_its_own_is_a_release_command() {
    let text = "services:
  web: { image: a, depends_on: { schema: { condition: service_completed_successfully } } }
  schema: { image: flyway/flyway, command: migrate, depends_on: [db] }
  db: { image: mysql }
";
    let (manifest, import) = deployed(text, &[]);
    let schema = service(&manifest, "schema");
    assert!(schema.schedule.is_some() && schema.release_after.len() == 1 && to_do(&import).is_empty());
    assert_eq!(
        (&schema.release_command, &args(&manifest, "schema")),
        (&vec!["migrate".to_owned()], &schema.release_command)
    );
}

#[test]
fn one_off_services_keep_their_order() {
    let text = "services:
  web: { image: a, command: serve, depends_on: { migrate: { condition: service_completed_successfully } } }
  worker: { image: a, command: work }
  migrate: { image: a, command: migrate, depends_on: [the_db] }
  seed: { image: a, command: seed, depends_on: [web] }
  the_db: { image: mysql }
";
    let (manifest, import) = deployed(text, &[]);
    let order = manifest.services.iter().map(|(name, spec)| {
        let after = Vec::from_iter(spec.release_after.iter().map(ToString::to_string));
        format!("{name}:{}:{}", spec.release_command.concat(), after.concat())
    });
    assert_eq!(
        Vec::from_iter(order),
        ["migrate:migrate:the-db", "the-db::", "web::migrate", "worker:seed:web"]
    );
    assert!(to_do(&import).is_empty());
    assert_eq!(import.awaited_commands["worker"], "migrate");
}

#[test]
fn what_a_service_calls_goes_first_with_it() {
    let text = "services:
  web: { image: a, command: serve, environment: { API: 'http://find:9000', LATE: 'http://late' } }
  find: { image: b }
  late: { image: b, depends_on: { seed: { condition: service_completed_successfully } } }
  seed: { image: a, command: seed, hostname: seeder, depends_on: [web] }
  worker: { image: a, command: work, environment: { DB: replica } }
";
    let (manifest, import) = deployed(text, &[]);
    assert!(import.notes.iter().any(|note| note.what.ends_with("`worker`, so it also gets DB")));
    let after = service(&manifest, "worker").release_after.iter().map(ToString::to_string);
    assert_eq!(Vec::from_iter(after), ["find", "web"]);
    assert!(to_do(&import).is_empty());
}

#[test]
fn dependencies_are_kept_unless_they_form_a_cycle() {
    let text = "services:
  web: { image: a, depends_on: { the_cache: {}, search: {}, peer: {} } }
  the_cache: { image: redis }
  search: { image: b }
  peer: { image: c, links: [web] }
";
    let (manifest, _) = deployed(text, &[]);
    let names = service(&manifest, "web").depends_on.iter().map(ToString::to_string);
    assert_eq!(Vec::from_iter(names), ["search", "the-cache"]);
}
