//! Says that a database's backups are copies of files in use. A Compose file has no place for a command that makes a dump.

use super::{Draft, images, ports};
use crate::notes::Notes;

/// The ports of the databases whose files don't match if they are copied one by one, each with the way to a good backup.
const REMEDIES: &[(u16, &str)] = &[
    (5432, "`atoll add postgres` makes a database with consistent backups, and `atoll db import` fills it"),
    (3306, "`atoll add mysql` makes a database with consistent backups, and `atoll db import` fills it"),
    (27017, "keep dumps of your own, from `mongodump`"),
];

pub(super) fn note(draft: &Draft, notes: &mut Notes) {
    let is_server = ports::of_store(draft).is_some() && !draft.service.volumes.is_empty();
    let port = draft.base_image().filter(|_| is_server).and_then(|image| images::store_port(&image));
    if let Some((_, remedy)) = REMEDIES.iter().find(|(known, _)| port == Some(*known)) {
        let what = format!(
            "its backups copy files that are in use, and one that is made during writes can restore to wrong data: {remedy}"
        );
        notes.lost(draft.service.line, &draft.key, what);
    }
}
