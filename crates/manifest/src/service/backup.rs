//! Parses `backup = false` and `[service.NAME.backup]`.

use super::{Variables, read_cron, read_run};
use crate::error::Problems;
use crate::keys;
use crate::section::Section;
use atoll_model::backup::BackupSpec;
use toml::de::DeValue;

/// Reads how the volumes of a service are backed up.
pub(crate) fn read(
    service: &Section<'_, '_>,
    variables: &Variables<'_>,
    problems: &mut Problems<'_>,
) -> BackupSpec {
    let Some(value) = service.get("backup") else { return BackupSpec::default() };
    if service.get("volume").is_none() {
        let what = "there is nothing to back up: only `[[service.NAME.volume]]` outlives an instance";
        problems.add(value.span(), &service.path_of("backup"), what);
    }
    if let DeValue::Boolean(is_on) = value.get_ref() {
        return BackupSpec { off: !is_on, ..BackupSpec::default() };
    }
    let Some(table) = service.table("backup", problems) else { return BackupSpec::default() };
    table.check_keys(keys::service::BACKUP.names, problems);
    let (least, most) = (*BackupSpec::KEEP.start(), *BackupSpec::KEEP.end());
    let before = table.get("before").and_then(|_| read_run(&table, "before", variables, problems));
    let mut exclude = Vec::new();
    for (path, at) in table.list::<String>("exclude", BackupSpec::EXCLUDE_MAX, problems) {
        match BackupSpec::exclude_fault(&path, variables.volumes) {
            Some(what) => problems.add(at, &table.path_of("exclude"), what),
            None => exclude.push(path),
        }
    }
    let archive = table.string("archive", problems).map(|(path, at)| {
        if let Some(what) = BackupSpec::archive_fault(&path, variables.volumes) {
            problems.add(at, &table.path_of("archive"), what);
        }
        path
    });
    BackupSpec {
        off: false,
        archive,
        max_pause_ms: table
            .duration_ms(
                "max_pause",
                BackupSpec::MAX_PAUSE_MS_DEFAULT,
                0,
                BackupSpec::MAX_PAUSE_MS_MAX,
                problems,
            )
            .filter(|ms| *ms != BackupSpec::MAX_PAUSE_MS_DEFAULT),
        exclude,
        schedule: read_cron(&table, problems),
        keep: table
            .get("keep")
            .and_then(|_| table.integer("keep", least, most, problems))
            .map(|(keep, _)| keep),
        before: before.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use crate::parse;
    use atoll_model::BackupSpec;
    use std::path::Path;

    fn backup(keys: &str) -> Result<BackupSpec, String> {
        let text =
            format!("manifest = 1\napp = \"a\"\n[regions]\nfra = {{ min = 1 }}\n[service.db]\n{keys}\n");
        match parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => Ok(manifest.services.into_values().next().unwrap().backup),
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        }
    }

    #[test]
    fn backups_have_a_schedule_and_a_command_before() {
        let volume = "[[service.db.volume]]\nname = \"data\"\n";
        let daily = backup(&format!("run = [\"./db\"]\n{volume}")).unwrap();
        assert_eq!(daily.next_after(1), Some(86_400_001));
        assert_eq!(
            backup(&format!("run = [\"./db\"]\nbackup = false\n{volume}")).unwrap().next_after(1),
            None
        );
        let told = "schedule = \"0 3 * * *\"\ntime_zone = \"Europe/Berlin\"\nkeep = 30\nbefore = [\"pg_dump\", \"$VOLUME_DATA\"]";
        let told = backup(&format!("run = [\"./db\"]\n{volume}[service.db.backup]\n{told}")).unwrap();
        // Three o'clock in winter.
        assert_eq!((told.next_after(0), told.keep, told.before.len()), (Some(2 * 3_600_000), Some(30), 2));
        for (keys, error) in [
            ("run = [\"./db\"]\nbackup = false".to_owned(), "nothing to back up"),
            (format!("run = [\"./db\"]\n{volume}[service.db.backup]\nkeep = 0"), "keep"),
            (format!("run = [\"./db\"]\nbackup.max_pause = \"2m\"\n{volume}"), "max_pause"),
            (format!("run = [\"./db\"]\nbackup.exclude = [\"live\"]\n{volume}"), "name of a volume"),
            (format!("run = [\"./db\"]\nbackup.exclude = [\"data/*.log\"]\n{volume}"), "wildcards"),
            (format!("run = [\"./db\"]\n{volume}[service.db.backup]\nschedule = \"0 3\""), "no cron line"),
        ] {
            let found = backup(&keys).unwrap_err();
            assert!(found.contains(error), "{keys}\n{found}");
        }
    }
}
