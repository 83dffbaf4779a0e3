//! `atoll import` and `atoll init`, with another platform's file in the folder.

use atoll_testkit::Platform;
use std::fs;

const COMPOSE: &str = "services:
  front:
    build: .
    command: python3 -m http.server --bind 0.0.0.0 3000
    ports: [\"8080:3000\"]
    environment: { API_TOKEN: hidden }
";

pub(super) fn an_app_from_elsewhere_is_served(platform: &Platform) {
    let folder = platform.scratch("imported");
    fs::write(folder.join("index.html"), "it came along").unwrap();
    fs::write(folder.join("stack.yml"), COMPOSE).unwrap();
    let atoll = platform.atoll();
    let run = |arguments: &[&str]| atoll.run_in(&folder, arguments);

    let imported = run(&["import", "stack.yml", "--app", "imported"]).expect_code(0);
    assert!(imported.stderr.contains("stack.yml:6: API_TOKEN"), "{imported:?}");
    let manifest = fs::read_to_string(folder.join("atoll.toml")).unwrap();
    assert!(manifest.contains("\"127.0.0.1\", \"$PORT\"") && !manifest.contains("hidden"), "{manifest}");
    let refused = run(&["deploy"]).expect_code(2);
    assert!(refused.stderr.contains("atoll secrets set api-token"), "{refused:?}");
    let _set =
        atoll.run_with(&["secrets", "set", "api-token", "--app", "imported"], b"hidden").expect_code(0);
    let _deployed = run(&["deploy"]).expect_code(0);
    assert_eq!(platform.curl(&platform.edges()[0], "imported", "/").run().text(), "it came along");
    let _deleted = run(&["delete", "imported", "--yes"]).expect_code(0);

    let again = run(&["import", "stack.yml"]).expect_code(1);
    assert!(again.stderr.contains("--force"), "{again:?}");
    let printed = run(&["import", "stack.yml", "--file", "-", "-o", "json"]).expect_code(0).json();
    assert_eq!(
        (printed["app"].as_str(), printed["notes"][0]["to_do"].as_bool()),
        (Some("imported"), Some(true))
    );

    fs::remove_file(folder.join("atoll.toml")).unwrap();
    fs::write(folder.join("Procfile"), "web: python3 -m http.server $PORT\n").unwrap();
    let begun = run(&["init"]).expect_code(0);
    assert!(begun.stderr.contains("from Procfile"), "{begun:?}");
    fs::write(folder.join("stack.yml"), "services: [").unwrap();
    let broken = run(&["import", "stack.yml", "--force"]).expect_code(2);
    assert!(broken.stderr.contains("stack.yml:1"), "{broken:?}");
}
