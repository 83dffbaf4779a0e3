//! A Compose file's volumes, and how they keep their data from one deploy to the next.

use super::*;

#[test]
fn a_read_only_service_keeps_its_tmpfs_folders() {
    let text =
        "services: { a: { image: a, user: app, read_only: true, tmpfs: ['/run:size=1m', /tmp/, /dev/shm] } }";
    let (manifest, import) = deployed(text, &[]);
    let container = &service(&manifest, "a").container;
    assert_eq!((container.read_only, container.tmpfs.join(" ").as_str()), (Some(true), "/run /tmp"));
    assert!(has_note(&import, 1, "takes no options") && has_note(&import, 1, "`/dev/shm`; `shm_size`"));
}

#[test]
fn two_spellings_of_a_folder_are_one_volume() {
    let text = "services:\n  app: { image: a, expose: [80], volumes: ['./data:/data'] }\n  \
                web: { image: a, expose: [80], volumes: ['/project/data:/srv'] }";
    let (manifest, _) = deployed(text, &[]);
    assert_eq!(service(&manifest, "web").shared_volumes[0].from.as_str(), "app");
}

#[test]
fn a_database_keeps_the_volume_of_its_image() {
    for (settings, expected) in [
        ("image: 'postgres:17'", "/var/lib/postgresql/data"),
        (
            "image: 'postgres:17-alpine', volumes: ['./pg:/var/lib/postgresql']",
            "/var/lib/postgresql /var/lib/postgresql/data",
        ),
        ("image: 'pgvector/pgvector:pg18'", "/var/lib/postgresql"),
        ("image: postgres, volumes: ['./pg:/var/lib/postgresql/data']", "/var/lib/postgresql/data"),
        ("image: 'postgres:17', environment: { PGDATA: /pg }, volumes: ['./pg:/pg']", "/pg"),
        ("image: 'postgres:17', command: psql", ""),
        ("image: mariadb, tmpfs: /var/lib/mysql", ""),
        ("image: 'postgres:17', environment: { PGDATA: /pg/ }", "/pg"),
        ("image: redis", "/data"),
        ("image: 'postgres@sha256:00'", ""),
    ] {
        let (manifest, import) = deployed(&format!("services: {{ db: {{ {settings} }} }}"), &[]);
        let paths = service(&manifest, "db").volumes.iter().map(atoll_model::Volume::path_in_container);
        assert_eq!(Vec::from_iter(paths).join(" "), expected, "{settings}");
        assert_eq!(has_note(&import, 1, "lost at each restart"), settings.contains('@'));
    }
}

#[test]
fn redis_writes_a_snapshot_before_a_backup_if_it_depends_on_snapshots() {
    for (settings, expected) in [
        ("image: redis", Some("-p 6379")),
        ("image: valkey/valkey, command: --save 60 1 --port 7000", Some("-p 7000")),
        ("image: redis, command: --requirepass spelled-out", Some("REDISCLI_AUTH=\"$$SECRET_")),
        ("image: redis, command: --appendonly no", Some("-p 6379")),
        ("image: redis, command: --appendonly yes --appendonly no", Some("-p 6379")),
        ("image: redis, command: --bind db --port 7000", Some("-h db -p 7000")),
        ("image: redis, command: [sh, -c, 'exec redis-server $$ARGS']", None),
        (r#"image: redis, command: [sh, -c, "redis-server --requirepass $$PW\n"]"#, Some("AUTH=\"$$PW\"")),
        ("image: redis, command: [redis-server, --rename-command, CONFIG, '']", Some("-p 6379")),
        ("image: redis, command: [redis-server, --requirepass, '', --bind, 0.0.0.0]", Some("-h 0.0.0.0")),
        (r#"image: redis, command: [sh, -c, 'redis-server --requirepass "$${PW:?unset}"']"#, Some("$$PW")),
        ("image: redis, command: --port 0 --unixsocket /tmp/r.sock", Some("-s /tmp/r.sock")),
        ("image: redis, command: [redis-server, --rename-command, BGSAVE, '']", None),
        ("image: redis, command: --appendonly yes", None),
        ("image: redis, command: [redis-server, --save, '']", None),
        ("image: redis, command: redis-server /etc/redis.conf", None),
        ("image: redis, tmpfs: /data", None),
        ("image: 'postgres:17'", None),
    ] {
        let (manifest, import) = deployed(&format!("services: {{ db: {{ {settings} }} }}"), &[]);
        let is_unknown = [".conf", "$$ARGS", "BGSAVE"].iter().any(|sign| settings.contains(sign));
        let has_note = import.notes.iter().any(|note| note.what.contains("last snapshot"));
        assert_eq!(has_note, is_unknown, "{settings}");
        let script = service(&manifest, "db").backup.before.last();
        assert_eq!(script.is_some(), expected.is_some(), "{settings}");
        assert!(script.zip(expected).is_none_or(|(script, part)| script.contains(part)), "{script:?}");
    }
}

#[test]
fn a_part_of_a_volume_does_not_become_all_of_it() {
    let text = "services:\n  app: { image: a, volumes: ['d:/data'] }\n  \
                web: { image: b, volumes: [{ source: d, target: /srv, volume: { subpath: public } }] }\nvolumes: { d: {} }";
    let (manifest, import) = imported(text, &[], None);
    assert!(import.notes.iter().any(|note| note.what.contains("this mount is left out")));
    assert!(
        service(&manifest, "web").volumes.is_empty() && service(&manifest, "web").shared_volumes.is_empty()
    );
}

#[test]
fn a_database_s_volume_follows_its_command() {
    for (image, command) in
        [("mariadb", "mariadbd --datadir=/d"), ("mongo", "--dbpath /d"), ("postgres:17", "-D /d/")]
    {
        let (manifest, _) =
            deployed(&format!("services: {{ db: {{ image: '{image}', command: '{command}' }} }}"), &[]);
        let paths = service(&manifest, "db").volumes.iter().map(|volume| volume.path.as_deref());
        assert_eq!(Vec::from_iter(paths), [Some("/d")], "{image}");
    }
}

#[test]
fn a_volume_stays_when_the_local_folder_gets_files() {
    let text = "services: { a: { image: a, volumes: ['./config:/config'] } }";
    let counts = |files, app| {
        let (manifest, _) = imported(text, files, Some(app));
        (service(&manifest, "a").volumes.len(), service(&manifest, "a").container.mounts.len())
    };
    let (new, files) = (DeployedApp::default(), [("config/a", "")]);
    let old = DeployedApp {
        volumes: [(
            ("a".to_owned(), "/config".to_owned()),
            DeployedVolume { name: "config".to_owned(), source: None },
        )]
        .into(),
        ..DeployedApp::default()
    };
    assert_eq!([counts(&[], &new), counts(&files, &new), counts(&files, &old)], [(1, 0), (0, 1), (1, 0)]);
    assert!(has_note(&imported(text, &files, Some(&old)).1, 1, "its files here are not deployed"));
}

#[test]
fn a_shared_volume_gets_one_owner_and_keeps_it() {
    let text = "services:
  admin: { image: a, volumes: ['media:/m:ro'], deploy: { replicas: 2 } }
  cron: { image: a, volumes: ['./data:/other', 'media:/m'], depends_on: [web] }
  web: { image: a, volumes: ['./data:/data', 'media:/media'] }";
    let with_data = DeployedApp { volume_owners: ["cron".to_owned()].into(), ..DeployedApp::default() };
    for (app, owner, other) in [(DeployedApp::default(), "web", "cron"), (with_data, "cron", "web")] {
        let (manifest, import) = imported(text, &[], Some(&app));
        assert!(to_do(&import).is_empty() && service(&manifest, "admin").shared_volumes[0].read_only);
        for spec in [other, "admin"].map(|name| service(&manifest, name)) {
            assert_eq!(
                (spec.shared_volumes[0].from.as_str(), spec.volume_owner_fault(service(&manifest, owner))),
                (owner, None)
            );
        }
    }
    let (_, import) = deployed(&text.replace("'./data:/other', ", "'./data:/other', 'own:/own', "), &[]);
    for note in ["starts before `web`", "must keep running"] {
        assert!(import.notes.iter().any(|one| one.what.contains(note)), "{:#?}", import.notes);
    }
    let (_, import) = deployed(&text.replace("'./data:/other'", "'own:/other'"), &[]);
    assert!(to_do(&import)[0].contains("share no files"));
    let text = "services:
  a: { image: a, volumes: ['a:/a'] }
  b: { image: a, volumes: ['b:/b'] }
  backup: { image: a, volumes: ['a:/a', 'b:/b'] }";
    let app = DeployedApp { volume_owners: ["a", "b"].map(str::to_owned).into(), ..DeployedApp::default() };
    assert!(to_do(&imported(text, &[], Some(&app)).1)[0].contains("`a` and `b` have their data"));
}

#[test]
fn a_volume_within_or_around_another_service_s_upload_is_named() {
    let files = [("www/index.html", ""), ("www/uploads/public/a.png", "")];
    for (mounts, is_named) in [
        ("'./www:/srv:ro'", true),
        ("'./www/uploads/public:/srv:ro'", true),
        ("'./www:/srv:ro', './www/uploads:/srv/uploads'", false),
        ("'./www/index.html:/srv/index.html:ro'", false),
    ] {
        let text = format!(
            "services:\n  app: {{ image: a, volumes: ['./www/uploads:/data'] }}\n  web: {{ image: a, volumes: [{mounts}] }}"
        );
        let (_, import) = deployed(&text, &files);
        assert_eq!(has_note(&import, 2, "`web` gets an uploaded copy"), is_named, "{:#?}", import.notes);
    }
}

#[test]
fn volumes_with_alike_names_keep_their_data_in_any_order() {
    let names = |mounts: &[&str], deployed: &[(&str, &str)]| {
        let volumes = deployed.iter().map(|(path, name)| {
            (("a".to_owned(), (*path).to_owned()), DeployedVolume { name: (*name).to_owned(), source: None })
        });
        let app = DeployedApp { volumes: volumes.collect(), ..DeployedApp::default() };
        let (manifest, _) =
            imported(&format!("services: {{ a: {{ image: a, volumes: {mounts:?} }} }}"), &[], Some(&app));
        let volumes = service(&manifest, "a").volumes.iter();
        let mut names =
            Vec::from_iter(volumes.map(|volume| format!("{}={}", volume.path_in_container(), volume.name)));
        names.sort();
        names.join(" ")
    };
    let (named, bind) = ("data:/db", "./storage:/data");
    for mounts in [[named, bind], [bind, named]] {
        assert_eq!(names(&mounts, &[]), "/data=data-2 /db=data");
        assert_eq!(names(&mounts, &[("/db", "data")]), "/data=data-2 /db=data");
        assert_eq!(names(&mounts, &[("/data", "data")]), "/data=data /db=data-2");
    }
    assert_eq!(names(&[named], &[("/data", "data"), ("/db", "data-2")]), "/db=data-2");
    assert_eq!(names(&[named], &[("/db", "other")]), "/db=data");
    assert_eq!(names(&[bind], &[("/db", "data")]), "/data=data-2");
}

#[test]
fn data_follows_its_source_and_else_its_path() {
    let names = |deploys: &[&str]| {
        let mut app = DeployedApp::default();
        for mounts in deploys {
            let text = format!("services: {{ a: {{ image: a, volumes: [{mounts}] }} }}");
            let (manifest, import) = imported(&text, &[], Some(&app));
            assert!(to_do(&import).is_empty(), "{:#?}", import.notes);
            let volumes = service(&manifest, "a").volumes.iter().map(|volume| {
                let name = volume.name.to_string();
                let source = import.volume_sources.get(&("a".to_owned(), name.clone())).cloned();
                (("a".to_owned(), volume.path_in_container()), DeployedVolume { name, source })
            });
            app.volumes = volumes.collect();
            let is_renamed = import.notes.iter().any(|note| note.what.contains("as if that was renamed"));
            assert_eq!(is_renamed, *mounts == "./other:/y", "{deploys:?}");
        }
        Vec::from_iter(app.volumes.iter().map(|((_, path), volume)| format!("{path}={}", volume.name)))
            .join(" ")
    };
    for (deploys, expected) in [
        (&["my_data:/a, My.Data:/c"][..], "/a=my-data-2 /c=my-data"),
        (&["my_data:/a, My.Data:/c", "My.Data:/a, my_data:/c"], "/a=my-data /c=my-data-2"),
        (&["my_data:/a", "My.Data:/c"], "/c=my-data-2"),
        (&["./data:/x", "./data:/y, ./logs:/x"], "/x=x-2 /y=x"),
        (&["./data:/x", "./data:/y", "./other:/y"], "/y=x"),
        (&["data:/x", "./data:/x"], "/x=x"),
        (&["data:/private", "./uploads:/data"], "/data=data-2"),
        (&["data:/x, ./data:/y"], "/x=data /y=y"),
    ] {
        assert_eq!(names(deploys), expected, "{deploys:?}");
    }
}

#[test]
fn a_folder_and_a_volume_with_its_name_are_not_shared() {
    let text = "services:
  a: { image: a, volumes: ['data:/data'] }
  b: { image: a, volumes: ['./data:/data'] }";
    let (manifest, import) = deployed(text, &[]);
    assert!(to_do(&import).is_empty() && manifest.services.values().all(|spec| spec.volumes.len() == 1));
}

#[test]
fn services_with_alike_names_cannot_get_each_other_s_data() {
    let text = "services:
  my_db: { image: a, volumes: ['/data'] }
  my-db: { image: a, volumes: ['/data'] }";
    for (owners, is_refused) in [(&[][..], true), (&["my-db"], true), (&["my-db", "my-db-2"], false)] {
        let volume_owners = owners.iter().map(|name| (*name).to_owned()).collect();
        let (_, import) = imported(text, &[], Some(&DeployedApp { volume_owners, ..DeployedApp::default() }));
        let note = import.notes.iter().find(|note| note.what.contains("each other's data"));
        assert_eq!(note.map(|note| note.to_do), Some(is_refused), "{owners:?}");
    }
    assert!(to_do(&deployed(&text.replacen(", volumes: ['/data']", "", 1), &[]).1).is_empty());
}

#[test]
fn volumes_with_one_name_are_shared_and_a_database_s_tools_get_no_port() {
    let text = "services:
  db: { image: postgres, volumes: ['a:/data'], command: sh -c 'sleep 5 && postgres' }
  tools: { image: postgres, volumes: ['b:/data'], entrypoint: [sleep, infinity] }
volumes: { a: { name: same }, b: { name: same } }";
    let (manifest, _) = deployed(text, &[]);
    let (db, tools) = (service(&manifest, "db"), service(&manifest, "tools"));
    assert_eq!((db.protocol, tools.protocol), (Protocol::Tcp, Protocol::None));
    assert_eq!(tools.shared_volumes[0].from.as_str(), "db");
    assert_eq!(tools.release.strategy, atoll_model::release::Strategy::Immediate);
}

#[test]
fn brokers_and_seeds_stop_before_their_successors_start() {
    let text = "services:
  seed: { image: nats, ports: ['8222:8222'] }
  member: { image: acme/bus, command: --routes=nats://bus:6222 }
  bus: { image: acme/bus, ports: ['8080:8080'] }
  web: { image: acme/web, ports: ['80:80'] }
  backend: { image: acme/backend, expose: [9000] }
  workers: { image: acme/worker, deploy: { replicas: 2, update_config: { order: stop-first } } }
  api: { image: acme/shop, command: python -m shop.api, ports: ['82:8000'], expose: [9090] }
  jobs: { image: acme/shop, command: python -m shop.jobs, environment: ['SITE_URL=http://api:8000'] }
  site: { image: acme/site, command: java -jar app.jar, ports: ['83:8000'] }
  mailer: { image: acme/site, command: java -jar app.jar --worker, environment: ['API_URL=http://site:8000'] }
  eager: { image: memcached, deploy: { update_config: { order: start-first } } }
  alone: { image: acme/web, ports: ['81:80'], deploy: { update_config: { order: stop-first } } }
  db: { image: postgres }";
    let (manifest, _) = deployed(text, &[]);
    let stops_first =
        |name: &str| service(&manifest, name).release.strategy == atoll_model::release::Strategy::Immediate;
    assert_eq!(["seed", "bus", "alone"].map(stops_first), [true; 3]);
    assert_eq!(["api", "jobs", "site"].map(stops_first), [false; 3]);
    assert_eq!(["web", "backend", "member", "workers", "eager", "db"].map(stops_first), [false; 6]);
}
