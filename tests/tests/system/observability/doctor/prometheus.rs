//! The rules, the scrape configuration and the dashboards of `infra/`, with a real Prometheus.

use super::SOON;
use super::laptop::Started;
use atoll_testkit::{Curl, Load, Platform, free_port, require, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const RULES: &str = "infra/prometheus/atoll.rules.yml";
const CONFIG: &str = "infra/prometheus/prometheus.yml";
const RULE_TESTS: &str = "tests/prometheus/rules.test.yml";
const DASHBOARDS: [&str; 2] = ["infra/grafana/atoll-platform.json", "infra/grafana/atoll-app.json"];
/// What Grafana fills in.
const VARIABLES: [(&str, &str); 4] =
    [("$__rate_interval", "1m"), ("$node", ".*"), ("$app", "shop"), ("$service", ".*")];

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(path(file)).unwrap()
}

#[test]
fn every_rule_passes_its_test() {
    require!("basics", "prometheus");
    for rule in read(RULES).lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(read(RULE_TESTS).contains(&format!("- alertname: {rule}\n")), "{rule} has no test");
        assert!(
            read("docs/guides/observe/alerts.md").contains(&format!("`{rule}`")),
            "{rule} is not in the manual"
        );
    }
    for (verb, what, file) in
        [("check", "rules", RULES), ("check", "config", CONFIG), ("test", "rules", RULE_TESTS)]
    {
        let done = Command::new("promtool").args([verb, what]).arg(path(file)).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&[done.stdout, done.stderr].concat()));
    }
}

/// The platform has the app `shop`, and an alert about its error rate.
pub(super) fn sees(platform: &Platform) {
    let prometheus = Prometheus::start(platform);
    let unknown_host =
        Curl::new(format!("http://{}/", platform.edges()[0].http)).header("Host: nobody.localhost");
    assert_eq!(unknown_host.run().status, 404);
    prometheus.has_data(&format!("sum(up{{job='atoll'}}) == {}", platform.nodes().len()));
    prometheus.has_data("ALERTS{alertname='AtollDoctorError', check='error-rate', alertstate='firing'}");
    // The alert is resolved after a while, so its panels come first.
    let (of_alerts, others): (Vec<_>, Vec<_>) =
        DASHBOARDS.into_iter().flat_map(queries).partition(|query| query.contains("alerts_firing"));
    of_alerts.iter().for_each(|query| prometheus.has_data(query));
    let load = Load::start(platform.load_targets("shop", "/products"), 10);
    let all = read(RULES) + &DASHBOARDS.map(read).concat();
    let mut words: BTreeSet<_> = all.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').collect();
    // Only a control with an ACME CA has this one.
    let of_acme = words.take("atoll_control_acme_overdue").unwrap();
    assert!(read("control/src/metrics.rs").contains(&format!("{of_acme:?}")));
    words.iter().filter(|word| word.starts_with("atoll_")).for_each(|metric| prometheus.has_data(metric));
    others.iter().for_each(|query| prometheus.has_data(query));
    let groups = Curl::new(format!("{}/rules", prometheus.api)).run().json();
    for rule in groups["data"]["groups"][0]["rules"].as_array().unwrap() {
        assert_eq!(rule["health"], "ok", "{rule}");
    }
    let _report = load.stop();
    metrics_follow_the_conventions(platform);
}

/// The queries of a dashboard's panels and variables.
fn queries(file: &str) -> Vec<String> {
    let filled = VARIABLES.iter().fold(read(file), |text, (name, value)| text.replace(name, value));
    let dashboard: Value = serde_json::from_str(&filled).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let variables = dashboard["templating"]["list"].as_array().unwrap().iter().filter_map(|variable| {
        let (series, label) = variable["query"].as_str()?.strip_prefix("label_values(")?.rsplit_once(", ")?;
        Some(format!("{series} and {{{}!=''}}", label.trim_end_matches(')')))
    });
    targets.map(|target| target["expr"].as_str().unwrap().to_owned()).chain(variables).collect()
}

fn metrics_follow_the_conventions(platform: &Platform) {
    for node in platform.nodes() {
        let served = Curl::new(format!("http://{}/metrics", node.admin)).run().text();
        // promtool reads only the format before OpenMetrics, in which a counter's description has `_total` too.
        let counters =
            served.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
        let older = counters.fold(served.clone(), |text, name| {
            text.replace(&format!(" {name} "), &format!(" {name}_total "))
        });
        let file = platform.scratch("prometheus").join("metrics");
        fs::write(&file, older).unwrap();
        let done = Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(fs::File::open(file).unwrap())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        // Its unit should be seconds, but users rely on the name.
        assert!(said.lines().all(|line| line.starts_with("atoll_node_started_ms ")), "{}: {said}", node.name);
    }
}

struct Prometheus {
    api: String,
    _process: Started,
}

impl Prometheus {
    /// Runs the example configuration, with this platform's ports and shorter intervals.
    fn start(platform: &Platform) -> Self {
        let folder = platform.scratch("prometheus");
        let with_address = |line: &str| match line.split_once("instance: ") {
            Some((target, name)) => {
                let node = platform.node_named(&name.trim_end_matches([' ', '}']).replace("fra", "cdg"));
                line.replace(target.split('"').nth(1).unwrap(), &node.admin.to_string())
            }
            None => line.replace("15s", "1s"),
        };
        fs::write(
            folder.join("prometheus.yml"),
            read(CONFIG).lines().map(with_address).collect::<Vec<_>>().join("\n"),
        )
        .unwrap();
        fs::copy(path(RULES), folder.join("atoll.rules.yml")).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"]);
        command.args(["--web.listen-address", &address]).current_dir(folder).stdin(Stdio::null());
        Self { api: format!("http://{address}/api/v1"), _process: Started(command.spawn().unwrap()) }
    }

    /// Waits until a query returns a number.
    fn has_data(&self, query: &str) {
        wait_until(query, SOON, || {
            let answer = Curl::new(format!("{}/query", self.api))
                .arguments(["--data-urlencode", &format!("query={query}")])
                .run();
            assert!(!(400..500).contains(&answer.status), "{query}: {}", answer.text());
            answer.status == 200
                && answer.json()["data"]["result"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(|series| series["value"][1] != "NaN")
        });
    }
}
