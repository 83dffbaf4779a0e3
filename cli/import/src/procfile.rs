//! Reads a `Procfile`: lines such as `web: node server.js`.

use crate::ImportError;
use crate::app::{App, Service};
use crate::command::of_line;
use crate::notes::Notes;
use std::collections::HashSet;

pub(crate) fn read(text: &str, notes: &mut Notes) -> Result<App, ImportError> {
    let mut app = App::default();
    let mut seen = HashSet::new();
    let mut release = None;
    for (at, line) in text.lines().enumerate() {
        let number = at + 1;
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let Some((name, command)) = process(line) else {
            notes.lost(number, "Procfile", "the line is no process (`NAME: COMMAND`), and was not read");
            continue;
        };
        if name == "release" {
            release = Some(of_line(command));
            continue;
        }
        if !seen.insert(name.to_owned()) {
            return Err(ImportError::new(number, format!("`{name}` is there twice; remove one")));
        }
        app.services.push(process_of(name, command, number));
    }
    let web = app.services.iter().position(|service| service.name == "web").unwrap_or_default();
    if let Some((service, release)) = app.services.get_mut(web).zip(release) {
        service.set_release_command(release);
    }
    Ok(app)
}

/// The name and the command in a line of a Procfile.
#[must_use]
pub fn process(line: &str) -> Option<(&str, &str)> {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    let process = line.split_once(':').map(|(name, command)| (name.trim_end(), command.trim()));
    process.filter(|(name, command)| is_name(name) && !command.is_empty())
}

fn process_of(name: &str, command: &str, line: usize) -> Service {
    let mut service = Service::new(name, line);
    service.set_command(of_line(command), line);
    (service.listens, service.public) = (name == "web", name == "web");
    service
}
