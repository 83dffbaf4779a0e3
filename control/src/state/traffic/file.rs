//! Keeps the endpoints' hours over a restart of control.

use super::Traffic;
use atoll_process::files::write_atomic;
use atoll_stats::history::History;
use atoll_stats::paths::Merge;
use atoll_wire::Message;
use atoll_wire::stats::{Saved, SavedEndpoint};
use std::io;
use std::path::Path;
use tracing::warn;

/// Takes the lock for one service at a time: messages of protobuf that follow each other read as one.
pub(super) fn save(traffic: &Traffic, path: &Path) {
    let observed = traffic.state().observed.clone();
    let (mut bytes, services) =
        (Saved { observed, ..Saved::default() }.encode_to_vec(), traffic.state().services());
    for service in &services {
        let mut part = Saved { connections: traffic.state().connections.save(service), ..Saved::default() };
        for (cluster, caller, link) in
            traffic.state().links(service).take_while(|(cluster, ..)| cluster == service)
        {
            link.endpoints.for_each(|method, path, history| {
                let [caller, cluster, method, path] = [caller, cluster, method, path].map(str::to_owned);
                part.endpoints.push(SavedEndpoint { caller, cluster, method, path, hours: history.save() });
            });
        }
        bytes.extend(part.encode_to_vec());
    }
    if let Err(error) = write_atomic(path, &bytes, 0o600) {
        warn!(path = %path.display(), %error, "the statistics of endpoints can't be saved; a restart loses the latest");
    }
}

/// Adds the file's hours to those that have been reported since the start.
pub(super) fn load(traffic: &Traffic, path: &Path) {
    let saved = match std::fs::read(path).and_then(|bytes| Ok(Saved::decode(&*bytes)?)) {
        Ok(saved) => saved,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => {
            return warn!(path = %path.display(), %error, "the statistics of endpoints can't be read; they begin anew");
        }
    };
    saved.observed.into_iter().for_each(|(hour, seconds)| traffic.state().observe(hour, seconds));
    saved.connections.into_iter().for_each(|link| traffic.state().connections.load(link));
    for SavedEndpoint { caller, cluster, method, path, hours } in saved.endpoints {
        let (key, history) = ((cluster, caller), History::load(hours));
        let (requests, mut state) = (history.since(0).requests(), traffic.state());
        state.link(&key);
        state.update(&key, (&method, &path), requests, |own| own.merge(&history));
    }
}
