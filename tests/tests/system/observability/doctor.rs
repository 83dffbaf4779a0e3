//! Faults are made on purpose. `atoll doctor` names each, alerts tell of it once, and Prometheus sees the platform.
//!
//! The machine's own disk or memory may be short, so the tests look only at findings that they have caused.

mod laptop;
mod prometheus;
mod webhook;

use crate::support::bind::Bind;
use atoll_gossip::Scope;
use atoll_model::Kind;
use atoll_testkit::clock::{at_time, faketime};
use atoll_testkit::rogue::{Claim, RogueNode};
use atoll_testkit::{Atoll, Disk, Disks, Options, Platform, free_port, require, wait_for, wait_until};
use atoll_tests::certificates::Ca;
use atoll_tests::shop_manifest_with_api;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use serde_json::Value;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use webhook::Webhook;

const SOON: Duration = Duration::from_secs(60);
const CONTROL: &str = "cdg1-control";
const DOMAIN: &str = "www.shop.example";

/// `severity check subject`
fn line(finding: &Value) -> String {
    ["severity", "check", "subject"].map(|key| finding[key].as_str().unwrap()).join(" ")
}

fn find(report: &Value, start: &str) -> Option<Value> {
    report["findings"].as_array().unwrap().iter().find(|finding| line(finding).starts_with(start)).cloned()
}

fn doctor(atoll: &Atoll) -> Value {
    atoll.run(&["doctor", "-o", "json"]).json()
}

struct Watched {
    platform: Platform,
    webhook: Webhook,
    resolver: Bind,
}

#[test]
fn faults_are_found_and_told_once() {
    require!("basics", "bind", "dig", "prometheus", "faketime");
    let watched = Watched::start();
    watched.deliveries_can_be_tried();
    watched.a_certificate_ends_while_the_webhook_is_down();
    watched.requests_fail();
    watched.tenants_see_only_their_own();
    prometheus::sees(&watched.platform);
    watched.an_edge_has_trouble();
    watched.disks_fill_up();
    watched.a_gateway_is_misconfigured_and_then_gone();
    let told = watched.webhook.told();
    let of_domain: Vec<_> = told.iter().filter_map(|line| line.strip_suffix(DOMAIN)).map(str::trim).collect();
    assert_eq!(
        of_domain,
        ["firing warning certificate", "firing error certificate", "resolved error certificate"]
    );
    assert_eq!(watched.mails().matches("[certificate]").count(), 3, "{}", watched.mails());
    println!("{}", watched.mails());
}

impl Watched {
    fn start() -> Self {
        let dns = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut platform = Platform::prepare(Options::regions(&["cdg"]).as_operator());
        Disks::under(&mut platform);
        platform.start_dev();
        platform.wait_until_ready();
        let own_dns = platform.dev_json()["dns"].as_str().unwrap().to_owned();
        let resolver =
            Bind::start(&platform, dns, &own_dns, &Bind::open_zone("example"), "www.shop A 127.0.0.9\n");
        platform.set(CONTROL, "control", "resolvers", &format!("['{dns}']"));
        let webhook = Webhook::start();
        let section = format!(
            "\n[control.alerts]\nwebhook = {:?}\nmail_command = ['tee', '-a', {:?}]\n\
             every_ms = 250\nfire_after_ms = 500\nresolve_after_ms = 750\ngroup_ms = 500\n",
            webhook.url(),
            platform.scratch("mail").join("box"),
        );
        let config = platform.data().join(format!("nodes/{CONTROL}.toml"));
        fs::write(&config, fs::read_to_string(&config).unwrap() + &section).unwrap();
        platform.restart(CONTROL, Signal::TERM);
        let manifest = shop_manifest_with_api("shop", &[("cdg", 1)])
            .replace("public = true", "public = true\ncalls = ['api']");
        platform.deploy(&platform.manifest("shop", &manifest));
        Self { platform, webhook, resolver }
    }

    fn mails(&self) -> String {
        fs::read_to_string(self.platform.scratch("mail").join("box")).unwrap_or_default()
    }

    /// Waits for a finding, and returns its summary.
    fn finds(&self, start: &str) -> String {
        let finding = wait_for(start, SOON, || find(&doctor(&self.platform.atoll()), start));
        assert_eq!(finding["advice"].is_null(), finding["severity"] == "ok", "{finding}");
        finding["summary"].as_str().unwrap().to_owned()
    }

    fn tells(&self, line: &str) {
        wait_until(line, SOON, || self.webhook.told().iter().any(|told| told == line));
    }

    fn fires(&self, line: &str, summary: &str) {
        wait_until(&format!("{line}: {summary}"), SOON, || self.finds(line).contains(summary));
        self.tells(&format!("firing {line}"));
    }

    fn deliveries_can_be_tried(&self) {
        for check in ["node", "clock", "tunnel", "records", "mesh-certificate", "certificate", "instances"] {
            self.finds(&format!("ok {check} platform"));
        }
        self.finds("ok connect shop.localhost");
        let test = || self.platform.atoll().run(&["alerts", "test"]);
        assert_eq!(test().expect_code(0).stdout, "webhook: delivered\nmail: delivered\n");
        assert!(self.mails().contains("Subject: Atoll at localhost: a test"));
        self.webhook.set_down(true);
        let said = test().expect_code(1).stderr;
        assert!(said.contains("503") && !said.contains("secret"), "{said}");
        self.finds("error alerts webhook");
    }

    fn a_certificate_ends_while_the_webhook_is_down(&self) {
        let (atoll, ca) = (self.platform.atoll(), Ca::new(self.platform.scratch("ca")));
        let upload = |days: &str| {
            let made = ca.make(days, &[DOMAIN], "ec -pkeyopt ec_paramgen_curve:P-256", days);
            let (chain, key) = (made.chain.to_str().unwrap(), made.key.to_str().unwrap());
            let _added = atoll
                .run(&["domains", "add", DOMAIN, "--app", "shop", "--cert", chain, "--key", key])
                .expect_code(0);
        };
        let is_listed = |delivered: bool| {
            let listed = atoll.run(&["alerts", "-o", "json"]).expect_code(0).json();
            listed["alerts"]
                .as_array()
                .unwrap()
                .iter()
                .any(|alert| alert["subject"] == DOMAIN && alert["delivered"] == delivered)
        };
        upload("10");
        wait_until("the mail does not wait", SOON, || is_listed(false) && self.mails().contains(DOMAIN));
        self.webhook.set_down(false);
        self.fires(&format!("warning certificate {DOMAIN}"), "expires in 10 days");
        wait_until("it is delivered", SOON, || is_listed(true));
        self.platform.restart(CONTROL, Signal::KILL);
        wait_until("control remembers it", SOON, || is_listed(true));

        assert!(self.finds(&format!("warning dns {DOMAIN}")).contains("leads to 127.0.0.9"));
        self.resolver.update(&format!("delete {DOMAIN} A"));
        self.resolver.add(&format!("{DOMAIN} 1 A 127.0.0.1"));
        self.finds("ok dns platform");
        upload("3");
        self.fires(&format!("error certificate {DOMAIN}"), "expires in 3 days");
        assert!(atoll.run(&["doctor"]).expect_code(1).stdout.contains("fix: upload a new one"));
        upload("29");
        self.tells(&format!("resolved error certificate {DOMAIN}"));
    }

    fn requests_fail(&self) {
        let edge = &self.platform.edges()[0];
        wait_until("the error rate alerts", SOON, || {
            assert_eq!(self.platform.curl(edge, "shop", "/status/500").run().status, 500);
            self.webhook.told().iter().any(|told| told == "firing error error-rate default/shop/web")
        });
    }

    fn tenants_see_only_their_own(&self) {
        let (operator, dev) = (self.platform.atoll(), self.platform.dev_json());
        let with_token = |token: &str| operator.with_api(dev["api"].as_str().unwrap(), token.trim());
        let _created = operator.run(&["orgs", "create", "acme"]).expect_code(0);
        for (limit, name, sees_shop) in
            [("--org", "acme", false), ("--app", "sho", false), ("--app", "shop", true)]
        {
            let made = operator
                .run(&["tokens", "api", "create", name, "--role", "read", "--ttl", "1h", limit, name]);
            let report = doctor(&with_token(&made.expect_code(0).stdout));
            assert!(
                find(&report, "warning token").is_some() && find(&report, "error api").is_none(),
                "{report}"
            );
            for start in ["ok certificate", "ok instances", "ok dns", "error error-rate"] {
                assert_eq!(find(&report, start).is_some(), sees_shop, "{start}: {report}");
            }
            assert!(!report.to_string().contains("cdg1"), "{report}");
        }
        let refused = with_token("wrong").run(&["doctor", "-o", "json"]).expect_code(7);
        assert!(find(&refused.json(), "error token").is_some());
    }

    fn an_edge_has_trouble(&self) {
        let platform = &self.platform;
        // Control writes no such record, so the test signs one with control's key.
        let control = RogueNode::with_keys_of(&platform.data().join("nodes/cdg1-control/identity")).unwrap();
        let bad = Claim {
            owner: "control",
            kind: Kind::CLUSTER,
            scope: Scope::Global,
            key: "default/shop/web",
            body: vec![0xff],
        };
        control.tell(platform.setting("cdg1-edge", "gossip", "listen").parse().unwrap(), &bad).unwrap();
        self.fires("error records cdg1-edge", "cluster/default/shop/web");

        let pid = platform.node_named("cdg1-edge").pid;
        let (process, usual) = (Pid::from_raw(pid.cast_signed()), getrlimit(Resource::Nofile));
        prlimit(process, Resource::Nofile, Rlimit { current: Some(3), ..usual }).unwrap();
        self.fires("error open-files cdg1-edge", "3 of 3");
        self.finds("warning file-limit cdg1-edge");
        prlimit(process, Resource::Nofile, usual).unwrap();
    }

    /// Control's too: it can't store that alert, and sends it anyway.
    fn disks_fill_up(&self) {
        for node in [CONTROL, "cdg1-host"] {
            self.platform.disk(node, Disk::Full);
            self.fires(&format!("error disk {node}"), "No space left");
        }
        self.fires("error room cdg", "cdg1-host has a full");
        for node in [CONTROL, "cdg1-host"] {
            self.platform.disk(node, Disk::Good);
        }
        self.tells("resolved error room cdg");
        assert_eq!(self.mails().matches("ERROR [disk] cdg1-control").count(), 1);
    }

    fn a_gateway_is_misconfigured_and_then_gone(&self) {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        self.platform.set("cdg1-gateway", "gateway", "advertise", &format!("'{address}'"));
        let library = faketime();
        let environment = at_time(&library, "+3h");
        let gateway = self.platform.run_in_place_of("cdg1-gateway", &environment);
        self.fires("error tunnel cdg1-gateway", &format!("cdg1-edge can't reach this gateway at {address}"));
        self.fires("error clock cdg1-gateway", "3 hours ahead");
        atoll_testkit::processes::kill(gateway.pid());
        self.fires("error node cdg1-gateway", "is gone");
        let _removed =
            self.platform.atoll().run(&["nodes", "remove", "cdg1-gateway", "--yes"]).expect_code(0);
        self.tells("resolved error node cdg1-gateway");
    }
}
