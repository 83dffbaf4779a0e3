//! Which values of a Compose file become secrets, and how they reach the programs.

use super::*;

#[test]
fn no_secret_is_in_the_manifest_or_a_note() {
    for mode in [None, Some(&DeployedApp::default())] {
        let (_, import) = imported(STACK, BESIDE, mode);
        let values: Vec<&str> = import.secrets.values.values().map(String::as_str).collect();
        assert_eq!(values, ["from-dotenv", "from $a file", "spelled-out"]);
        assert!(values.iter().all(|value| !format!("{import:?}").contains(value)), "{import:#?}");
    }
    let (manifest, import) = imported(STACK, BESIDE, None);
    let url = service(&manifest, "web").templates["DATABASE_URL"].to_string();
    assert_eq!(url, "postgres://app:${secret:DB_PASSWORD}@shop_db/app");
    assert!(has_note(&import, 9, "atoll secrets set DB_PASSWORD --app folder"), "{:#?}", import.notes);
    let line = r#"exec docker-entrypoint.sh --port 6380 --requirepass "$${SECRET_REDIS_URL_PASSWORD?}""#;
    assert_eq!(args(&manifest, "cache"), ["sh", "-c", line]);
}

#[test]
fn a_secret_in_a_command_reaches_the_program_unchanged() {
    let password = "it's \"a\" $HOME *";
    for (command, printed) in [
        ("entrypoint: [printf, '%s', 'a b=${PASSWORD}']", format!("a b={password}")),
        (r#"command: [sh, -c, "printf %s $PASSWORD'-$PASSWORD'\"-$PASSWORD\""]"#, [password; 3].join("-")),
    ] {
        let (manifest, _) =
            deployed(&format!("services: {{ a: {{ image: a, {command} }} }}"), &[("$PASSWORD", password)]);
        let spec = service(&manifest, "a");
        let words: Vec<String> =
            spec.run.iter().chain(&args(&manifest, "a")).map(|word| word.replace("$$", "$")).collect();
        let env = spec.secrets.keys().map(|name| (name, password));
        let output = std::process::Command::new(&words[0]).args(&words[1..]).envs(env).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), printed);
    }
    let (_, import) = deployed("services: { a: { image: a, command: --password hidden } }", &[]);
    assert!(to_do(&import)[0].contains("has a secret") && !import.manifest.contains("hidden"));
}

#[test]
fn a_script_prints_what_it_would_with_the_secret_in_its_text() {
    let password = "Mark3r-pw_9x";
    let output = |words: &[String], names: Vec<&String>| {
        let env = names.into_iter().map(|name| (name, password));
        std::process::Command::new(&words[0]).args(&words[1..]).envs(env).output().unwrap().stdout
    };
    for script in [
        "cat <<'END'\nadmin:PW\nEND",
        "cat <<END\npassword=PW 'PW'\nEND",
        "# the admin's login\necho \"a:PW\" PW",
        "echo \"$(echo 'PW')\" `echo 'PW'`",
        "echo \"${UNSET:-'PW'}\" \\PW $0 $1",
    ] {
        let in_file = script.replace('$', "$$").replace("PW", "${PASSWORD}");
        let text = format!("services: {{ a: {{ image: a, command: [sh, -c, {in_file:?}, zero, one] }} }}");
        let (manifest, import) = deployed(&text, &[("$PASSWORD", password)]);
        let words = Vec::from_iter(args(&manifest, "a").iter().map(|word| word.replace("$$", "$")));
        let original = ["sh", "-c", &script.replace("PW", password), "zero", "one"].map(str::to_owned);
        let names = service(&manifest, "a").secrets.keys().collect();
        assert_eq!(output(&words, names), output(&original, Vec::new()), "{words:?}");
        assert!(!import.manifest.contains(password));
    }
}

#[test]
fn every_copy_of_a_distinctive_password_is_hidden() {
    let text = r#"services:
  master: { image: redis, command: --requirepass Mark3r@2:0/x= }
  db: { image: postgres, environment: { POSTGRES_PASSWORD: postgres, POSTGRES_USER: postgres } }
  sentinel:
    image: redis
    command: [sh, -c, 'echo "sentinel auth-pass m Mark3r@2:0/x=" >/s.conf; exec redis-sentinel /s.conf']
    environment: { CFG: '{"auth":"Mark3r@2:0/x="}' }"#;
    let (manifest, import) = deployed(text, &[]);
    assert!(!import.manifest.contains("Mark3r@2:0/x=") && to_do(&import).is_empty(), "{}", import.manifest);
    assert_eq!(service(&manifest, "db").env["POSTGRES_USER"], "postgres");
}

#[test]
fn a_copy_is_hidden_in_each_spelling_and_keeps_its_value() {
    for copy in [r#"Mark3r" @x"#, "Mark3r%22%20%40x", "Mark3r%22+%40x", r#"Mark3r\" @x"#] {
        let text = format!(
            "secrets: {{ key: {{ file: key.txt }} }}\nservices:\n  a: {{ image: a, secrets: [key], \
             environment: {{ CFG: 'x {copy}' }} }}"
        );
        let (_, import) = deployed(&text, &[("key.txt", "Mark3r\" @x\n")]);
        assert!(!import.manifest.contains("Mark3r") && to_do(&import).is_empty(), "{}", import.manifest);
        assert!(import.secrets.values.values().any(|value| value == copy), "{copy}");
    }
    let text = "services: { a: { build: { args: { X: Mark3r-value } }, environment: { DB_PASSWORD: Mark3r-value } } }";
    let (_, import) = deployed(text, &[("Dockerfile", "FROM a")]);
    assert!(!import.manifest.contains("Mark3r") && to_do(&import).len() == 1, "{}", import.manifest);
}

#[test]
fn a_script_never_runs_with_another_value_than_its_secret() {
    for (command, printed) in [
        ("[env, -i, /bin/sh, -c, 'echo ran ${PASSWORD}']", ""),
        ("[sh, -c, 'PGPASSWORD=other; echo ${PASSWORD}']", "right\n"),
    ] {
        let text = format!(
            "services: {{ a: {{ image: a, environment: {{ PGPASSWORD: $PASSWORD }}, command: {command} }} }}"
        );
        let (manifest, _) = deployed(&text, &[("$PASSWORD", "right")]);
        let words = Vec::from_iter(args(&manifest, "a").iter().map(|word| word.replace("$$", "$")));
        let env = service(&manifest, "a").secrets.keys().map(|name| (name, "right"));
        let output = std::process::Command::new(&words[0]).args(&words[1..]).envs(env).output().unwrap();
        assert_eq!(
            (output.stdout.as_slice(), output.status.success()),
            (printed.as_bytes(), !printed.is_empty())
        );
    }
}

#[test]
fn passwords_in_the_forms_of_common_clients_are_secrets() {
    for setting in [
        "environment: { DSN: 'user:hidden@tcp(db:3306)/x' }",
        "environment: { NEO4J_AUTH: neo4j/hidden }",
        "healthcheck: { test: [CMD, redis-cli, -a, hidden, ping] }",
        "command: sh -c 'mysqldump -P3306 -uroot -phidden x'",
    ] {
        let (_, import) = deployed(&format!("services: {{ a: {{ image: a, {setting} }} }}"), &[]);
        assert!(!import.manifest.contains("hidden") && to_do(&import).is_empty(), "{}", import.manifest);
    }
}

#[test]
fn a_script_that_reads_a_password_from_a_variable_has_no_secret() {
    let text = r#"services: { a: { image: a, command: [python, -c, "connect(password=os.environ['P'])"] } }"#;
    let (manifest, import) = deployed(text, &[]);
    assert!(to_do(&import).is_empty() && args(&manifest, "a")[2].contains("os.environ['P']"));
}

#[test]
fn a_deploy_without_dotenv_keeps_the_app_s_secret() {
    let app = DeployedApp { secrets: ["DB_PASSWORD".to_owned()].into(), ..DeployedApp::default() };
    let (manifest, import) = imported(STACK, &BESIDE[..3], Some(&app));
    assert!(!import.secrets.values.contains_key("DB_PASSWORD") && has_note(&import, 18, "keeps its value"));
    assert_eq!(service(&manifest, "shop-db").secrets["POSTGRES_PASSWORD"].secret.as_str(), "DB_PASSWORD");
}

#[test]
fn a_variable_that_fills_a_password_names_its_secret() {
    for setting in ["POSTGRES_PASSWORD: '${PG_PW:-postgres}'", "URL: 'postgres://a:${PG_PW:-postgres}@db/a'"]
    {
        let text = format!("services: {{ a: {{ image: a, environment: {{ {setting} }} }} }}");
        let (before, first) = deployed(&text, &[(".env", "PG_PW=real")]);
        assert_eq!(first.secrets.values, [("PG_PW".to_owned(), "real".to_owned())].into());
        let app =
            DeployedApp { secrets: first.secrets.values.into_keys().collect(), ..DeployedApp::default() };
        let (after, second) = imported(&text, &[], Some(&app));
        assert!(
            second.secrets.values.is_empty() && service(&after, "a") == service(&before, "a"),
            "{second:?}"
        );
    }
}

#[test]
fn a_variable_that_is_secret_once_is_secret_everywhere() {
    let text = "services:
  a: { image: a, environment: { CONFIG: '{\"a\":\"${PW}\"}', DSN: 'root:${PW}@tcp(my_db:3306)/a' } }
  my_db: { image: b, environment: { ROOT_PASSWORD: '${PW}' } }";
    let (_, import) = deployed(text, &[(".env", "PW=hidden")]);
    assert!(
        !import.manifest.contains("hidden") && import.manifest.contains("@tcp(my_db:3306)"),
        "{}",
        import.manifest
    );
}

#[test]
fn secrets_that_lack_a_variable_are_known() {
    let text = "services:
  a:
    image: a
    environment:
      APP_KEY: base64:${KEY}
      ENC_KEY: ${SET}-${ENC:-dev}
      DATABASE_URL: ${DATABASE_URL:-postgres://u:one@localhost/a}
      AMQP_URL: amqp://u:two@${HOST:-localhost}/
      TOKEN: a-${SET}";
    let (_, import) = deployed(text, &[(".env", "SET=b")]);
    let lacking = Vec::from_iter(
        import.secrets.unset_variables.iter().map(|(secret, variable)| format!("{secret} {variable}")),
    );
    assert_eq!(lacking, ["app-key KEY", "database-url-password DATABASE_URL", "enc-key ENC"]);
}

#[test]
fn a_secret_file_sets_no_variable() {
    let text = "services: { web: { image: a, secrets: [KEY], environment: { JWT_SECRET_V2: abc } } }\n\
                secrets: { KEY: { file: key } }";
    let (manifest, import) = deployed(text, &[("key", "value")]);
    assert_eq!(Vec::from_iter(&service(&manifest, "web").mounted_secrets), ["KEY"]);
    assert!(!import.manifest.contains("abc"));
}

#[test]
fn a_secret_never_passes_to_other_services() {
    let mut app = DeployedApp { has_revisions: true, ..DeployedApp::default() };
    // Returns the name of each service's secret.
    let mut deploy = |keys: &[(&str, &str)]| {
        let entry = |(name, key): &(&str, &str)| {
            format!("  {name}: {{ image: a, environment: {{ API_KEY: {key} }} }}\n")
        };
        let (manifest, import) =
            imported(&format!("services:\n{}", String::from_iter(keys.iter().map(entry))), &[], Some(&app));
        app.secrets.extend(import.secrets.values.keys().cloned());
        app.secret_users.clear();
        let names = keys.iter().map(|(name, key)| {
            let secret = service(&manifest, name).secrets["API_KEY"].secret.to_string();
            assert_eq!(import.secrets.values[&secret], *key);
            app.secret_users.entry(secret.clone()).or_default().insert((*name).to_owned());
            secret
        });
        Vec::from_iter(names).join(" ")
    };
    assert_eq!(deploy(&[("pay", "one")]), "api-key");
    assert_eq!(deploy(&[("ads", "two"), ("pay", "one")]), "ads-api-key api-key");
    assert_eq!(deploy(&[("pay", "three"), ("ads", "four")]), "api-key ads-api-key");
    assert_eq!(deploy(&[("ads", "four"), ("mail", "five")]), "ads-api-key mail-api-key");
    assert_eq!(deploy(&[("ads", "six"), ("mail", "six")]), "ads-api-key ads-api-key");
    assert_eq!(deploy(&[("ads", "seven"), ("mail", "six")]), "ads-api-key-2 mail-api-key");
    assert_eq!(deploy(&[("ads", "seven"), ("mail", "six")]), "ads-api-key-2 mail-api-key");

    // Without a deployed app, the names don't depend on the order either.
    let text = "services: { pay: { image: a, environment: [API_KEY=one] }, ads: { image: a, environment: [API_KEY=two] } }";
    let (manifest, _) = imported(text, &[], None);
    assert_eq!(service(&manifest, "pay").secrets["API_KEY"].secret.as_str(), "pay-api-key");
}

#[test]
fn compose_s_secrets_keep_their_paths() {
    let text = "services:
  db: { image: postgres, secrets: [db_pw, db-key], environment: { A_FILE: /run/secrets/db_pw, B_FILE: /run/secrets/db-key } }
secrets: { db_pw: { file: pw.txt }, db-key: { environment: KEY } }
";
    let (manifest, import) = deployed(text, &[("pw.txt", "one\n"), ("$KEY", "two")]);
    let db = service(&manifest, "db");
    assert!(
        db.secrets["db_pw"].file && db.secrets["db-key"].file && db.env["A_FILE"] == "/run/secrets/db_pw"
    );
    assert_eq!(import.secrets.values.values().collect::<Vec<_>>(), ["two", "one\n"]);
}
