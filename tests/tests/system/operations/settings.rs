//! `atoll platform`: settings in the store.

use atoll_testkit::{Options, Platform, free_port, require};

#[test]
fn a_setting_is_checked_applied_and_audited_without_its_secret() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let run = |words: &str| platform.operator().run(&Vec::from_iter(words.split(' ')));
    let closed = format!("127.0.0.1:{}", free_port());
    let keys = platform.scratch("files").join("keys");
    std::fs::write(&keys, "[default]\naws_access_key_id = a\naws_secret_access_key = b\n").unwrap();
    let bucket = format!(
        "backups.s3.endpoint=http://{closed} backups.s3.bucket=abc backups.s3.credentials_file={}",
        keys.display()
    );
    for (setting, cause) in [
        ("alerts.webhok=a", "unknown field"),
        ("alerts.every_ms=1", "between"),
        ("zone=example.com", "node's file"),
        ("alerts.mail_command=['sh']", "runs a program"),
        ("ci_issuers=[['a','gitlab','https://a.example','/etc/hostname']]", "expected a table"),
        (&format!("registry_ca={}", keys.display()), "no certificate"),
        (&format!("acme.terms_agreed=true acme.directory=https://{closed}/"), "acme"),
        (&bucket, "backups"),
    ] {
        let refused = run(&format!("platform set {setting}")).expect_code(2);
        assert!(refused.stderr.contains(cause), "{refused:?}");
    }
    let _forbidden = platform.admin().run(&["platform", "get"]).expect_code(7);

    let receivers = || run("alerts -o json").expect_code(0).json()["receivers"].as_array().unwrap().len();
    let set = run(&format!("platform set alerts.webhook=http://{closed}/hush -o json")).expect_code(0);
    assert_eq!((&set.json()["applied_version"], receivers()), (&1.into(), 1));
    for output in [set.stdout, run("audit -o json").expect_code(0).stdout] {
        assert!(output.contains("alerts.webhook") && !output.contains("hush"), "{output}");
    }
    let _reset = run("platform reset alerts").expect_code(0);
    assert_eq!(receivers(), 0);
}
