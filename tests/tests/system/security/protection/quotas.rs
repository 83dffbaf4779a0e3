//! An organization meets each of its quotas, and others don't feel it.

use super::{SOON, Shop, outcome};
use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::certificates::Ca;
use atoll_tests::shop_manifest;
use serde_json::json;

#[test]
fn an_organization_stays_within_its_quotas() {
    require!("basics");
    let shop = Shop(Platform::start(Options::regions(&["cdg"]).as_operator()));
    let platform = &shop.0;
    shop.deploy("");
    let operator =
        |line: &str| drop(platform.operator().run(&Vec::from_iter(line.split(' '))).expect_code(0));
    operator("orgs create acme");
    let token = platform
        .operator()
        .run(&["tokens", "api", "create", "a", "--org", "acme", "--role", "admin", "-o", "json"])
        .json();
    let tenant = platform
        .atoll()
        .with_api(platform.dev_json()["api"].as_str().unwrap(), token["token"].as_str().unwrap());
    let run = |manifest: &str, line: &str, code, expected: &str| {
        let done = tenant
            .run_in(&platform.manifest("acme", manifest), &line.split(' ').collect::<Vec<_>>())
            .expect_code(code);
        assert!(done.stderr.contains(expected), "{line}: {done:?}");
    };
    operator("orgs quota acme --apps 1 --instances 5 --addresses 1");
    operator("orgs quota acme --bundles 1MiB");
    shop.says("orgs list", 0, "apps 1, instances 5, bundles 1");

    let blog = shop_manifest("blog", &[("cdg", 1)]).replace("public =", "labels = { v = 'a' }\npublic =");
    run(&blog, "deploy", 0, "");
    run(&shop_manifest("wiki", &[("cdg", 1)]), "plan", 1, "quota of apps is 1, and this would make 2");
    run(&shop_manifest("blog", &[("cdg", 2)]), "deploy", 1, "`atoll orgs quota acme --instances 6`");
    let both = blog.replace("'a'", "'b'") + "[[host]]\nroute = [{ to = 'web', select = 'v = a' }]";
    run(&both, "plan", 1, "--instances 10");
    std::fs::write(platform.scratch("acme").join("large"), vec![1; 2 << 20]).unwrap();
    run(&blog.replace("public =", "files = ['large']\npublic ="), "deploy", 1, "more than 1 MiB, its quota");
    run(&blog, "addresses deny 127.5.0.1 127.5.0.2", 1, "quota of addresses is 1");
    run(&blog, "addresses deny 127.5.0.1", 0, "");
    run(&blog, "addresses deny 127.5.0.1 --platform", 7, "operator");
    run(&blog, "orgs quota --apps 9", 7, "operator");
    let used = json!({
        "apps": 1, "instances": 5, "domains": 0, "bundle_bytes": 0, "addresses": 1, "memory_bytes": 0, "cpu_millis": 0,
        "disk_bytes": 0, "volume_bytes": 0, "backup_bytes": 0
    });
    assert_eq!(tenant.run(&["orgs", "quota", "-o", "json"]).json()["used"], used);
    operator("orgs quota acme --apps 0 --instances 1");
    run(&blog, "deploy", 0, "");

    // Only an operator adds a domain without a proof in DNS.
    let _made = Ca::new(platform.scratch("shop")).make("own", &["shop.example.com"], "rsa:2048", "9");
    operator("orgs quota --domains 0");
    shop.says(
        "domains add shop.example.com --app shop --cert own-chain.pem --key own.key",
        1,
        "quota of domains is 0",
    );

    operator("orgs quota acme --requests 3/h");
    let ask = |client| {
        outcome(
            &platform.curl(&platform.edges()[0], "blog", "/json").arguments(["--interface", client]).run(),
        )
    };
    wait_until("the requests are used up", SOON, || ask("127.0.0.1") == "quota-exceeded");
    assert_eq!(ask("127.5.0.1"), "address-denied");
    shop.expect("/", &["--interface", "127.5.0.1"], "200");
    operator("orgs quota acme --requests none");
    wait_until("the quota is gone", SOON, || ask("127.0.0.1") == "200");
}
