//! Saves a download to a file, or to standard output.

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

/// Checks where the download is to go. No file is replaced.
pub(super) fn destination(file: Option<PathBuf>, default: String, global: &Global) -> Outcome<PathBuf> {
    let file = file.unwrap_or_else(|| default.into());
    if file == Path::new(STANDARD_OUTPUT) {
        if io::stdout().is_terminal() || global.output == Format::Json {
            return Err(Failure::usage("with `-`, the output is the file's content")
                .fix("pipe it into another program, or name a file"));
        }
    } else if file.symlink_metadata().is_ok() {
        return Err(Failure::usage(format!("{} exists already", file.display())).fix("name a new file"));
    }
    Ok(file)
}

/// `request` has the API's path, and the advice for a download that breaks off.
pub(super) async fn save(api: &Api, request: (&str, &'static str), path: &Path, global: &Global) -> Outcome {
    save_with(path, global, async |writer: &mut ChunkWriter<'_>| {
        api.download(request.0, request.1, |chunk| writer.write(chunk)).await
    })
    .await
}

/// Saves what `download` writes. The file appears only if that succeeds.
pub(super) async fn save_with(
    path: &Path,
    global: &Global,
    download: impl AsyncFnOnce(&mut ChunkWriter<'_>) -> Outcome,
) -> Outcome {
    let copy = async |output: &mut (dyn Write + Send), name: &Path| {
        let mut writer = ChunkWriter::new(output, name);
        download(&mut writer).await?;
        writer.output.flush().map(|()| writer.bytes).map_err(|cause| unwritable(name, &cause))
    };
    if path == Path::new(STANDARD_OUTPUT) {
        return copy(&mut io::stdout(), Path::new("the output")).await.map(drop);
    }
    let partial = path.with_added_extension("partial");
    // An interrupted download leaves this file.
    let _absent = std::fs::remove_file(&partial);
    let mut file = create_new(&partial, 0o600).map_err(|cause| unwritable(path, &cause))?;
    let result = copy(&mut file, path).await.and_then(|bytes| {
        persist(file, &partial, path).map(|()| bytes).map_err(|cause| unwritable(path, &cause))
    });
    let bytes = result.inspect_err(|_| drop(std::fs::remove_file(&partial)))?;
    match global.output {
        Format::Json => out::json(&serde_json::json!({ "file": path.to_string_lossy(), "bytes": bytes })),
        Format::Table => out::note(&format!("saved {} ({})", path.display(), format_size(bytes))),
    }
    Ok(())
}

/// Writes a download, and reports its progress.
pub(super) struct ChunkWriter<'a> {
    output: &'a mut (dyn Write + Send),
    name: &'a Path,
    bytes: u64,
    last_report: Instant,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(output: &'a mut (dyn Write + Send), name: &'a Path) -> Self {
        Self { output, name, bytes: 0, last_report: Instant::now() }
    }

    pub(super) fn write(&mut self, chunk: &[u8]) -> Outcome {
        self.bytes += chunk.len() as u64;
        if self.last_report.elapsed() >= PROGRESS_INTERVAL {
            self.last_report = Instant::now();
            out::note(&format!("{} so far", format_size(self.bytes)));
        }
        self.output.write_all(chunk).map_err(|cause| unwritable(self.name, &cause))
    }
}

fn unwritable(path: &Path, cause: &io::Error) -> Failure {
    Failure::failed(format!("cannot write {}: {cause}", path.display()))
}
