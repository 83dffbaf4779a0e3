//! Addresses of other services in variables: `http://api:3000` elsewhere is `$API_URL` in Atoll.

use super::with_env;
use crate::app::{App, Protocol, Service, Setting, Variable};
use crate::command::literal;
use crate::notes::Notes;

/// A service that others can call.
struct Callee {
    host: String,
    name: String,
    protocol: Protocol,
}

impl Callee {
    /// The variable that holds its address in those that call it.
    fn variable(&self) -> String {
        format!("{}_URL", self.name.to_uppercase().replace('-', "_"))
    }
}

pub(super) fn settle(app: &mut App, notes: &mut Notes) {
    let listening: Vec<Callee> =
        app.services.iter().filter(|service| service.listens).map(Callee::of).collect();
    for service in &mut app.services {
        let callees: Vec<&Callee> = listening.iter().filter(|callee| callee.name != service.name).collect();
        service.calls.retain(|call| callees.iter().any(|callee| callee.name == *call));
        let mut prefix = Vec::new();
        for variable in std::mem::take(&mut service.env) {
            let Setting::Text(value) = &variable.value else {
                service.env.push(variable);
                continue;
            };
            if let Some((callee, rest)) =
                callees.iter().find_map(|callee| Some((callee, callee.rest_of(value)?)))
            {
                call(service, callee);
                if variable.name != callee.variable() || !rest.is_empty() {
                    prefix.push(format!("{}=${}{}", variable.name, callee.variable(), literal(rest)));
                }
                continue;
            }
            tell_hosts(service, &variable, value, &callees, &app.left_out, notes);
            service.env.push(variable);
        }
        refuse_conflicts(service, &app.env, &callees, notes);
        with_env(service, prefix, notes);
    }
}

impl Callee {
    fn of(service: &Service) -> Self {
        Self { host: service.host.clone(), name: service.name.clone(), protocol: service.protocol }
    }

    /// What follows the address in a value that is one of this service: a path, or nothing.
    fn rest_of<'v>(&self, value: &'v str) -> Option<&'v str> {
        let rest = match self.protocol {
            Protocol::Http | Protocol::Http2 => value.strip_prefix("http://")?,
            Protocol::Tcp | Protocol::Udp => value.strip_prefix("tcp://")?,
        };
        let rest = rest.strip_prefix(self.host.as_str())?;
        let rest = match rest.strip_prefix(':') {
            Some(port) => port.trim_start_matches(|c: char| c.is_ascii_digit()),
            None => rest,
        };
        (rest.is_empty() || rest.starts_with('/')).then_some(if rest == "/" { "" } else { rest })
    }
}

fn call(service: &mut Service, callee: &Callee) {
    if !service.calls.contains(&callee.name) {
        service.calls.push(callee.name.clone());
    }
}

/// Whether a variable is for an address: `DB_USER=postgres` names no host.
fn holds_address(name: &str) -> bool {
    let name = name.to_uppercase();
    ["HOST", "ADDR", "SERVER", "URL", "URI", "ENDPOINT", "BROKER", "NODE", "UPSTREAM"]
        .iter()
        .any(|word| name.contains(word))
}

/// Whether a value has a host's name as a whole part of an address.
fn names_host(value: &str, host: &str) -> bool {
    if value == host {
        return true;
    }
    value.match_indices(host).any(|(at, _)| {
        let before = &value[..at];
        let after = &value[at + host.len()..];
        let begins =
            before.ends_with("//") || before.ends_with('@') || before.is_empty() || before.ends_with(',');
        let has_port = |text: &str| {
            text.strip_prefix(':').is_some_and(|port| port.starts_with(|c: char| c.is_ascii_digit()))
        };
        begins && (has_port(after) || !before.is_empty() && (after.is_empty() || after.starts_with('/')))
    })
}

/// Notes hosts that don't exist in Atoll.
fn tell_hosts(
    service: &mut Service,
    variable: &Variable,
    value: &str,
    callees: &[&Callee],
    left_out: &[String],
    notes: &mut Notes,
) {
    let names = |host: &str| names_host(value, host) && (value != host || holds_address(&variable.name));
    if let Some(callee) = callees.iter().find(|callee| names(&callee.host)) {
        call(service, callee);
        let what = format!(
            "`{}` has the host name `{}`, which exists only on the other platform: let the program use ${}, the address \
             of that service",
            variable.name,
            callee.host,
            callee.variable()
        );
        service.todo(variable.line, &variable.name, what, notes);
    } else if let Some(host) = left_out.iter().find(|host| names(host)) {
        let what =
            format!("`{}` has the host name `{host}`, which was left out: set where it runs", variable.name);
        service.todo(variable.line, &variable.name, what, notes);
    }
}

/// A call sets a variable, which the environment may not set too.
fn refuse_conflicts(service: &mut Service, shared: &[Variable], callees: &[&Callee], notes: &mut Notes) {
    let calls = std::mem::take(&mut service.calls);
    for call in calls {
        let Some(callee) = callees.iter().find(|callee| callee.name == call) else { continue };
        let name = callee.variable();
        let is_set = |env: &[Variable]| {
            env.iter().find(|variable| variable.name == name).map(|variable| variable.line)
        };
        match is_set(&service.env).or_else(|| is_set(shared)) {
            Some(line) => {
                let what = format!(
                    "`{name}` is set here, so `{call}` was not added to `calls`, which would set it too"
                );
                service.todo(line, &name, what, notes);
            }
            None => service.calls.push(call),
        }
    }
}
