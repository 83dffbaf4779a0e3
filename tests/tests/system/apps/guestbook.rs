//! `docs/tutorial/app-with-databases.md`, typed as it stands there.

use crate::support::tutorial::{Shell, code_blocks};
use atoll_testkit::containers::Engine;
use atoll_testkit::{Platform, require, wait_until};
use serde_json::json;
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/tutorial/app-with-databases.md");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn an_app_with_databases_survives_a_redeploy_a_rollback_and_a_restore() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["fra"]));
    let mut shell = Shell::new(&platform, "guestbook");
    shell.engine = Some(&engine);
    std::os::unix::fs::symlink(EXAMPLES, shell.folder.join("examples")).unwrap();
    let (mut app, mut text, mut checked) = ("guestbook", "Hello from Frankfurt", 0);
    for block in code_blocks(PAGE) {
        if block.starts_with("manifest = 2") {
            std::fs::write(shell.folder.join("atoll.toml"), block).unwrap();
            continue;
        }
        for line in block.lines() {
            if line.contains("compose.yaml") {
                (app, text) = ("composed", "Hello from Compose");
            }
            let backup =
                || platform.api(&format!("/v1/backups?app={app}"))[0]["id"].as_str().unwrap().to_owned();
            shell.types(&if line.contains(" ID ") { line.replace("ID", &backup()) } else { line.to_owned() });
            let title = match line {
                _ if ["text=", "rollback", "restore"].iter().any(|word| line.contains(word)) => "Guestbook",
                _ if line.contains("atoll deploy") && checked % 4 == 1 => "Visitors",
                _ => continue,
            };
            let expected = json!({ "title": title, "entries": [{ "text": text, "words": 3 }] });
            wait_until(
                &format!("after `{line}`, the app serves {expected}"),
                Duration::from_secs(30),
                || {
                    let answer = platform.curl(&platform.edges()[0], app, "/").run();
                    answer.status == 200 && answer.json() == expected
                },
            );
            checked += 1;
        }
    }
    assert_eq!(checked, 8);
    assert!(shell.said.contains("| Hello from Frankfurt |"), "{}", shell.said);
}
