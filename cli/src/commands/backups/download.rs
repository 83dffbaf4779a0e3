//! `atoll backups download`

use super::SHORT;
use crate::api::{Api, encode};
use crate::args::Global;
use crate::commands::volumes::progress::SAY_EVERY;
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_model::size::format_size;
use atoll_os::files::{create_new, persist};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

pub(super) async fn run(id: &str, file: Option<PathBuf>, salvage: bool, global: &Global) -> Outcome {
    let api = super::api(global)?;
    let path = file.unwrap_or_else(|| format!("backup-{:.SHORT$}.tar", encode(id)).into());
    if path == Path::new("-") {
        if io::stdout().is_terminal() || global.output == Format::Json {
            return Err(Failure::usage("with `-`, the output is a tar archive")
                .fix("pipe it into `tar x`, or name a file"));
        }
        return copy(&api, id, salvage, io::stdout(), Path::new("the output")).await.map(drop);
    }
    if path.symlink_metadata().is_ok() {
        return Err(Failure::usage(format!("{} exists already", path.display())).fix("name a new file"));
    }
    let partial = path.with_added_extension("partial");
    // An interrupted download leaves this file.
    let _absent = std::fs::remove_file(&partial);
    let file = create_new(&partial, 0o600).map_err(|cause| unwritable(&path, &cause))?;
    let result = copy(&api, id, salvage, &file, &path).await.and_then(|bytes| {
        persist(file, &partial, &path).map(|()| bytes).map_err(|cause| unwritable(&path, &cause))
    });
    let bytes = result.inspect_err(|_| drop(std::fs::remove_file(&partial)))?;
    match global.output {
        Format::Json => out::json(&serde_json::json!({ "file": path.to_string_lossy(), "bytes": bytes })),
        Format::Table => out::note(&format!("saved {} ({})", path.display(), format_size(bytes))),
    }
    Ok(())
}

/// Returns the archive's size.
async fn copy(api: &Api, id: &str, salvage: bool, mut output: impl Write, name: &Path) -> Outcome<u64> {
    super::inconsistency::note_backup(api, id).await;
    let (mut bytes, mut last_report) = (0, Instant::now());
    let advice = "run this command again; `atoll backups verify APP/SERVICE` says whether the backup is damaged, and --salvage then gets the rest";
    if salvage {
        out::note(
            "warning: files that end with .atoll-damaged are empty, or have zeros in place of their lost parts",
        );
    }
    api.download(&format!("/v1/backups/{}/archive?salvage={salvage}", encode(id)), advice, |chunk| {
        bytes += chunk.len() as u64;
        if last_report.elapsed() >= SAY_EVERY {
            last_report = Instant::now();
            out::note(&format!("{} so far", format_size(bytes)));
        }
        output.write_all(chunk).map_err(|cause| unwritable(name, &cause))
    })
    .await?;
    output.flush().map(|()| bytes).map_err(|cause| unwritable(name, &cause))
}

fn unwritable(path: &Path, cause: &io::Error) -> Failure {
    Failure::failed(format!("cannot write {}: {cause}", path.display()))
}
