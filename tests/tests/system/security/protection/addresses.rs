//! Lists, access rules and tags, with a GeoIP database that PyPI's `mmdb_writer` makes.

use super::Shop;
use atoll_testkit::{Options, Platform, require};
use atoll_tests::python_with_clients;
use rustix::process::Signal;
use std::net::Ipv4Addr;
use std::process::Command;

const DATABASE: &str = r#"
import sys, netaddr, mmdb_writer
writer = mmdb_writer.MMDBWriter(ip_version=6, ipv4_compatible=True)
writer.insert_network(netaddr.IPSet(["127.1.0.0/16"]), {"country": {"iso_code": sys.argv[2]}, "autonomous_system_number": 64496})
writer.insert_network(netaddr.IPSet(["127.2.0.0/16"]), {"country_code": "FR", "country": "France", "asn": "AS64497"})
writer.to_db_file(sys.argv[1])
"#;

const RULES: &str = r#"
[[host]]
[[host.access]]
match = { path = "/admin/**" }
allow = ["office", "127.4.0.0/16"]
deny = ["127.3.0.13"]
[[host.access]]
match = { path = "/abroad" }
deny = ["country:DE"]
[[host.limit]]
match = { path = "/slow", tags = ["as:64497"] }
rate = "1/h"
[[host.route]]
match = { path = "/hello", when = '"country:FR" in client.tags' }
respond = 202
"#;

#[test]
fn clients_are_told_apart_by_their_addresses() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let shop = Shop(Platform::start(Options::regions(&["cdg", "was"])));
    let file = shop.manifest(RULES).join("geo.mmdb");
    let write = |country| {
        assert!(
            Command::new(&python).args(["-c", DATABASE]).arg(&file).arg(country).status().unwrap().success()
        )
    };
    shop.says("deploy", 2, "has to set `edge.geoip`");
    write("DE");
    shop.configure("geoip", &format!("[{file:?}]"));
    atoll_testkit::wait_until("the list is missed", super::SOON, || {
        shop.atoll("deploy", 2).contains("there is no list `office`")
    });
    shop.says("addresses add office 127.3.0.0/16", 0, "office: 1 (+1)");
    shop.deploy(RULES);
    shop.says("addresses delete office", 1, "app shop names the list");

    // What is refused is in the cache by then.
    for (client, path, expected) in [
        ("127.3.0.1", "/admin/a", "200"),
        ("127.4.0.1", "/admin/a", "200"),
        ("127.3.0.13", "/admin/a", "address-denied"),
        ("127.0.0.1", "/admin/a", "address-denied"),
        ("127.0.0.1", "//Admin;x/a", "address-denied"),
        ("127.2.0.1", "/abroad", "200"),
        ("127.1.0.1", "/abroad", "address-denied"),
        ("127.1.0.1", "/hello", "200"),
        ("127.2.0.1", "/hello", "202"),
        ("127.1.0.1", "/slow", "200"),
        ("127.1.0.1", "/slow", "200"),
        ("127.2.0.1", "/slow", "200"),
        ("127.2.0.1", "/slow", "rate-limited"),
    ] {
        shop.expect(path, &["--interface", client, "-H", "x-forwarded-for: 127.3.0.1"], expected);
    }
    let explain = format!("explain {}/abroad --client 127.1.0.1", shop.origin());
    shop.says(&explain, 0, "refuses with `address-denied`, by access /abroad");
    shop.says(&explain, 0, "as:64496");
    write("AT");
    lists_hold_for_all_paths(&shop);
    shop.expect_soon("/abroad", &["--interface", "127.1.0.1"], "200");
    a_long_list_outlives_control(&shop);
}

fn lists_hold_for_all_paths(shop: &Shop) {
    for (command, client, expected) in [
        ("deny 127.5.0.0/16 as:64497 --for 1h", "127.5.0.1", "address-denied"),
        ("list deny", "127.2.0.1", "address-denied"),
        ("allow 127.5.0.1", "127.5.0.1", "200"),
        ("deny 127.5.0.1 --platform", "127.5.0.1", "address-denied"),
        ("remove deny 127.5.0.0/16", "127.5.0.2", "200"),
        ("deny as:64497 --for 1s", "127.2.0.1", "200"),
    ] {
        let atoll = if command.ends_with("--platform") { shop.0.operator() } else { shop.0.atoll() };
        let argv = Vec::from_iter(["addresses"].into_iter().chain(command.split(' ')));
        let _output = atoll.run_in(&shop.0.scratch("shop"), &argv).expect_code(0);
        shop.expect_soon("/", &["--interface", client], expected);
    }
    shop.logged("the platform's list `deny` has 127.5.0.1/32");
    shop.says("addresses deny example.com", 2, "`example.com` is no address");
}

fn a_long_list_outlives_control(shop: &Shop) {
    let lines: String = (0..25_000)
        .rev()
        .map(|n| format!("{} ; seen\r\n", Ipv4Addr::from_bits(0x7f10_0000 + 2 * n)))
        .collect();
    std::fs::write(shop.0.scratch("shop").join("list.txt"), lines).unwrap();
    shop.says("addresses deny --from list.txt", 0, "deny: 25000");
    assert_eq!(shop.atoll("addresses list deny", 0).matches("/32").count(), 25_000);
    shop.expect_soon("/", &["--interface", "127.16.195.78"], "address-denied");
    let _down = shop.0.hold_down("cdg1-control", Signal::KILL);
    shop.0.restart("was1-edge", Signal::KILL);
    shop.expect_soon("/", &["--interface", "127.16.100.3"], "200");
    shop.expect("/", &["--interface", "127.16.100.2"], "address-denied");
}
