//! Gives a launched service the only port that its program has opened, if that ignores `$PORT`.

use crate::commands::add::{edit::ManifestText, replace};
use crate::commands::deploy::parse_manifest;
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out;
use atoll_manifest::MANIFEST_BYTES_MAX;
use atoll_os::text;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

/// The ports of the debuggers of Java, Python and Node, which run any code for a client.
const DEBUG_PORTS: [u16; 3] = [5005, 5678, 9229];
/// Linux gives a port from here on to a program that names none, and another one at its next start.
const EPHEMERAL_PORT_MIN: u16 = 32_768;

/// Writes the port that a failed deploy names into the manifest. Returns whether it has.
pub(super) fn adopt(file: &Path, failure: &Failure) -> Outcome<bool> {
    let Some((name, port)) = service_of(failure).zip(only_port(&failure.what)) else { return Ok(false) };
    let manifest = parse_manifest(file)?;
    let Some(service) = manifest.services.keys().find(|service| service.as_str() == name) else {
        return Ok(false);
    };
    let text = text::read_file(file, MANIFEST_BYTES_MAX as u64)
        .map_err(|error| failure::io(format!("cannot read {}", manifest.file), &error))?;
    let Some(edited) = ManifestText::parse(&text).ok().and_then(|text| text.with_port(service, port)) else {
        return Ok(false);
    };
    replace(file, &edited).map_err(|error| failure::io(format!("cannot write {}", manifest.file), &error))?;
    out::note(&format!(
        "`{service}` listens only on port {port}: {} now has `port = {port}`, so its visitors and callers will get that; deploying again",
        manifest.file
    ));
    Ok(true)
}

/// The service of a deploy that was rolled back.
fn service_of(failure: &Failure) -> Option<&str> {
    let place = failure.place.as_deref().filter(|_| failure.exit == Exit::RolledBack)?;
    place.strip_prefix("service ")?.split(',').next()
}

/// Reads the message with which a host lists a program's listeners. One on loopback may be meant for nobody else.
fn only_port(message: &str) -> Option<u16> {
    let (addresses, _) = message.split_once("it listens on ")?.1.split_once(", not on ")?;
    let ports = addresses.split(", ").map(|address| {
        address
            .parse::<SocketAddr>()
            .ok()
            .filter(|address| !address.ip().is_loopback())
            .map(|address| address.port())
    });
    let mut ports = ports.collect::<Option<BTreeSet<u16>>>()?;
    ports
        .pop_first()
        .filter(|port| ports.is_empty() && !DEBUG_PORTS.contains(port) && *port < EPHEMERAL_PORT_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_port_is_adopted_and_never_a_private_one() {
        for (addresses, expected) in [
            ("0.0.0.0:3000", Some(3000)),
            ("0.0.0.0:3000, [::]:3000", Some(3000)),
            ("127.0.0.1:9901", None),
            ("0.0.0.0:3000, 0.0.0.0:9100", None),
            ("0.0.0.0:3000 and others", None),
            ("0.0.0.0:9229", None),
            ("[::]:37607", None),
        ] {
            let message = format!("it listens on {addresses}, not on 127.0.0.1:20001: pass it $PORT");
            assert_eq!(only_port(&message), expected, "{addresses}");
        }
    }
}
