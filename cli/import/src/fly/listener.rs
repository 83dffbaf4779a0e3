//! What `[http_service]` and `[[services]]` say about a process that listens.

use super::names;
use crate::app::{Check, Concurrency, FurtherPort, Probe, Protocol, Service};
use crate::duration::parse_ms;
use crate::notes::Notes;
use crate::tree::{Fields, LocatedText, Node};

pub(super) const MACHINE_CHECKS: &str = "Atoll runs no test machines during a deploy: use a check";
const TLS: &str = "edges speak TLS 1.2 and 1.3, and all versions of HTTP; `[[host]]` has `tls`";
const HEADERS: &str = "responses keep their headers: set `set_response_headers` in a `[[host.route]]`";
/// Keys of both tables without a counterpart.
const KEYS: &[(&str, &str)] = &[
    ("tls_options", TLS),
    ("machine_checks", MACHINE_CHECKS),
    ("script_checks", "use a `[[service.NAME.check]]` of kind \"exec\""),
];
const PORT_RANGE: &str = "edges open no range of ports: add a `[[tcp]]` or `[[udp]]` for each port";
const PORT_KEYS: &[(&str, &str)] = &[
    ("start_port", PORT_RANGE),
    ("end_port", PORT_RANGE),
    ("proxy_proto_options", "`proxy_protocol` in `[[tcp]]` sets the version of the PROXY header"),
];

pub(super) struct Listener {
    pub(super) line: usize,
    pub(super) path: String,
    pub(super) processes: Vec<String>,
    port: Option<String>,
    protocol: Protocol,
    concurrency: Option<Concurrency>,
    checks: Vec<Check>,
    min: Option<u32>,
    /// Whether machines without requests stop.
    sleeps: bool,
}

impl Listener {
    pub(super) fn of_http(mut fields: Fields, notes: &mut Notes) -> Self {
        if let Some(force) = fields.text("force_https").filter(|force| !force.is_true()) {
            optional_https(&force, &fields.path_of("force_https"), notes);
        }
        let protocol = if takes_h2(&mut fields, notes) { Protocol::Http2 } else { Protocol::Http };
        let mut listener = Self::common(&mut fields, protocol, notes);
        for table in fields.tables("checks", notes) {
            let line = table.line;
            listener.checks.push(check(table, Some("http"), line, notes));
        }
        fields.finish(KEYS, notes);
        listener
    }

    pub(super) fn of_service(mut fields: Fields, notes: &mut Notes) -> Self {
        let protocol = fields.text("protocol").is_none_or(|protocol| protocol.text != "udp");
        let (mut is_http, mut is_h2) = (false, false);
        for mut port in fields.tables("ports", notes) {
            let handlers = port.take("handlers").map(Node::into_texts).unwrap_or_default();
            let has = |name: &str| handlers.iter().any(|handler| handler.text == name);
            is_http |= has("http");
            if handlers.iter().any(|handler| !["http", "tls"].contains(&handler.text.as_str()))
                || has("tls") && !has("http")
            {
                let what = "edges end TLS only for HTTP, and add a PROXY header only if `[[tcp]]` has `proxy_protocol`";
                notes.lost(port.line, &port.path_of("handlers"), what);
            }
            // TLS ends at the edge, and the program speaks HTTP/2 without it.
            let mut tls = port.table("tls_options", notes);
            let alpn = tls.take("alpn").map(Node::into_texts);
            if alpn.iter().flatten().count() > 0 && !alpn.iter().flatten().any(|name| name.text == "h2") {
                notes.lost(tls.line, &tls.path_of("alpn"), TLS);
            }
            tls.finish(&[("versions", TLS), ("default_self_signed", TLS)], notes);
            is_h2 |= takes_h2(&mut port, notes);
            is_h2 |=
                !has("http") && has("tls") && alpn.unwrap_or_default().iter().any(|name| name.text == "h2");
            if let Some(number) =
                port.text("port").filter(|number| !["80", "443"].contains(&number.text.as_str()))
            {
                notes.lost(
                    number.line,
                    &port.path_of("port"),
                    "edges serve apps on the ports 80 and 443 only",
                );
            }
            let is_forced = port.flag("force_https") == Some(true);
            if has("http") && !has("tls") && !is_forced {
                let said = LocatedText { text: String::new(), line: port.line };
                optional_https(&said, &port.path_of("force_https"), notes);
            }
            port.finish(PORT_KEYS, notes);
        }
        let protocol = match (protocol, is_h2, is_http) {
            (false, ..) => Protocol::Udp,
            (true, true, _) => Protocol::Http2,
            (true, false, true) => Protocol::Http,
            (true, false, false) => Protocol::Tcp,
        };
        let mut listener = Self::common(&mut fields, protocol, notes);
        for (key, kind) in [("http_checks", "http"), ("tcp_checks", "tcp"), ("checks", "http")] {
            for table in fields.tables(key, notes) {
                let line = table.line;
                listener.checks.push(check(table, Some(kind), line, notes));
            }
        }
        fields.finish(KEYS, notes);
        listener
    }

    fn common(fields: &mut Fields, protocol: Protocol, notes: &mut Notes) -> Self {
        let stop =
            fields.text("auto_stop_machines").filter(|stop| stop.text != "off" && stop.text != "false");
        if let Some(stop) = &stop {
            let what = "this file does not say how many run at most: that is `max` in `[regions]`";
            notes.lost(stop.line, &fields.path_of("auto_stop_machines"), what);
        }
        if let Some(start) = fields.text("auto_start_machines").filter(|start| !start.is_true()) {
            let what = "a request always wakes a service that has scaled to zero";
            notes.lost(start.line, &fields.path_of("auto_start_machines"), what);
        }
        let min = fields.parsed("min_machines_running", notes, |min| min.parse().ok());
        let concurrency = fields.has("concurrency").then(|| {
            let mut limits = fields.table("concurrency", notes);
            let mut number = |key: &str| limits.parsed(key, notes, |number| number.parse().ok());
            let concurrency =
                Concurrency { soft: number("soft_limit"), hard: number("hard_limit"), queues: true };
            let unit =
                if matches!(protocol, Protocol::Tcp | Protocol::Udp) { "connections" } else { "requests" };
            if let Some(other) = limits.text("type").filter(|other| other.text != unit) {
                notes.lost(other.line, &limits.path_of("type"), format!("the limits count {unit} here"));
            }
            limits.finish(&[], notes);
            concurrency
        });
        let port = fields.text("internal_port").map_or_else(|| "8080".to_owned(), |port| port.text);
        let (line, path) = (fields.line, fields.path.clone());
        let processes = names(fields);
        let (port, checks, sleeps) = (Some(port), Vec::new(), stop.is_some());
        Self { line, path, processes, port, protocol, concurrency, checks, min, sleeps }
    }

    pub(super) const fn speaks_http(&self) -> bool {
        matches!(self.protocol, Protocol::Http | Protocol::Http2)
    }

    /// Makes a process listen. The first port that it is told of is its main one.
    pub(super) fn apply(&self, service: &mut Service, notes: &mut Notes) {
        let protocol = self.protocol;
        let is_further = service.listens && (service.port != self.port || service.protocol != protocol);
        let what = match protocol {
            Protocol::Udp => {
                Some("add `[[udp]]` if clients of the edges are to reach it: until then, only services can")
            }
            Protocol::Tcp => {
                Some("add `[[tcp]]` if clients of the edges are to reach it: until then, only services can")
            }
            _ => is_further.then_some(
                "edges send requests to the main port: add a `[[host.route]]` with `port` for this one",
            ),
        };
        if let Some(what) = what {
            service.todo(self.line, &self.path, what, notes);
        }
        if is_further {
            let number = self.port.as_ref().and_then(|port| port.parse().ok());
            service.further_ports.extend(number.map(|number| FurtherPort {
                line: self.line,
                number,
                protocol,
            }));
            if !self.checks.is_empty() || self.concurrency.is_some() {
                notes.lost(
                    self.line,
                    &self.path,
                    "only the main port keeps its checks and concurrency limits",
                );
            }
            return;
        }
        service.listens = true;
        service.port.clone_from(&self.port);
        service.protocol = protocol;
        service.public = self.speaks_http();
        service.concurrency = service.concurrency.or(self.concurrency);
        service.checks.extend(self.checks.iter().cloned());
        match self.min.unwrap_or_default() {
            0 if self.sleeps => service.scale = Some((0, 1)),
            0 => {}
            min => service.scale = Some((min, min)),
        }
    }
}

/// Takes out `http_options.h2_backend`.
fn takes_h2(fields: &mut Fields, notes: &mut Notes) -> bool {
    if !fields.has("http_options") {
        return false;
    }
    let mut options = fields.table("http_options", notes);
    let takes = options.text("h2_backend").is_some_and(|takes| takes.is_true());
    let idle = "idle connections are closed after an hour, or after the service's `timeout.idle`";
    let timeout = "edges have their own time limit for a request's headers";
    let compress = "edges compress responses for clients that accept it";
    if let Some(off) = options.text("compress").filter(|on| !on.is_true()) {
        notes.lost(off.line, &options.path_of("compress"), compress);
    }
    let replay =
        "edges follow `fly-replay`, but don't remember it: a route with `region` saves the first hop";
    options.refuse(&[("replay_cache", replay)], notes);
    options
        .finish(&[("response", HEADERS), ("idle_timeout", idle), ("headers_read_timeout", timeout)], notes);
    takes
}

fn optional_https(said: &LocatedText, key: &str, notes: &mut Notes) {
    let what =
        "edges redirect plain HTTP to HTTPS; to serve both, add `[[host]]` with `https = \"optional\"`";
    notes.lost(said.line, key, what);
}

/// A check; its kind is `usual` unless it says another.
pub(super) fn check(mut fields: Fields, usual: Option<&str>, line: usize, notes: &mut Notes) -> Check {
    let kind = fields.text("type").map(|kind| kind.text);
    let is_http = kind.as_deref().or(usual) == Some("http");
    let path =
        fields.parsed("path", notes, |path| atoll_model::Check::is_path(path).then(|| path.to_owned()));
    let probe = if is_http { Probe::Http(path.unwrap_or_else(|| "/".to_owned())) } else { Probe::Tcp };
    if let Some(method) = fields.text("method").filter(|method| !method.text.eq_ignore_ascii_case("get")) {
        notes.lost(method.line, &fields.path_of("method"), "checks send GET");
    }
    let mut time = |key: &str| fields.parsed(key, notes, |time| parse_ms(time, 1));
    let (every_ms, timeout_ms, grace_ms) = (time("interval"), time("timeout"), time("grace_period"));
    let plain = "checks use no TLS, and neither do requests to the program";
    if let Some(protocol) = fields.text("protocol").filter(|protocol| protocol.text != "http") {
        notes.todo(protocol.line, &fields.path_of("protocol"), plain);
    }
    let known = [
        ("tls_skip_verify", ""),
        ("tls_server_name", plain),
        ("restart_limit", "this number does not decide when an unhealthy instance is restarted"),
        ("headers", "checks send no header fields of their own"),
    ];
    fields.finish(&known, notes);
    Check { every_ms, timeout_ms, grace_ms, ..Check::new(line, probe) }
}
