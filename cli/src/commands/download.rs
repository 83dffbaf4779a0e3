//! Saves a tar archive from the API to a file, or to standard output.

use crate::api::Api;
use crate::args::Global;
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_model::size::format_size;
use atoll_os::files::{create_new, persist};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const STANDARD_OUTPUT: &str = "-";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Checks where the archive is to go. No file is replaced.
pub(super) fn destination(file: Option<PathBuf>, default: String, global: &Global) -> Outcome<PathBuf> {
    let file = file.unwrap_or_else(|| default.into());
    if file == Path::new(STANDARD_OUTPUT) {
        if io::stdout().is_terminal() || global.output == Format::Json {
            return Err(Failure::usage("with `-`, the output is a tar archive")
                .fix("pipe it into `tar x`, or name a file"));
        }
    } else if file.symlink_metadata().is_ok() {
        return Err(Failure::usage(format!("{} exists already", file.display())).fix("name a new file"));
    }
    Ok(file)
}

/// `request` has the API's path, and the advice for a download that breaks off.
pub(super) async fn save(api: &Api, request: (&str, &'static str), path: &Path, global: &Global) -> Outcome {
    if path == Path::new(STANDARD_OUTPUT) {
        return copy(api, request, io::stdout(), Path::new("the output")).await.map(drop);
    }
    let partial = path.with_added_extension("partial");
    // An interrupted download leaves this file.
    let _absent = std::fs::remove_file(&partial);
    let file = create_new(&partial, 0o600).map_err(|cause| unwritable(path, &cause))?;
    let result = copy(api, request, &file, path).await.and_then(|bytes| {
        persist(file, &partial, path).map(|()| bytes).map_err(|cause| unwritable(path, &cause))
    });
    let bytes = result.inspect_err(|_| drop(std::fs::remove_file(&partial)))?;
    match global.output {
        Format::Json => out::json(&serde_json::json!({ "file": path.to_string_lossy(), "bytes": bytes })),
        Format::Table => out::note(&format!("saved {} ({})", path.display(), format_size(bytes))),
    }
    Ok(())
}

/// Returns the archive's size.
async fn copy(
    api: &Api,
    (path, advice): (&str, &'static str),
    mut output: impl Write,
    name: &Path,
) -> Outcome<u64> {
    let (mut bytes, mut last_report) = (0, Instant::now());
    api.download(path, advice, |chunk| {
        bytes += chunk.len() as u64;
        if last_report.elapsed() >= PROGRESS_INTERVAL {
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
