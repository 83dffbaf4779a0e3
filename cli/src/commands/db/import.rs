//! `atoll db import`

use super::dump::{Dump, DumpError};
use crate::args::{Database, DbImportArgs, Global};
use crate::commands::download::ChunkWriter;
use crate::commands::remote_database::RemoteDatabase;
use crate::commands::remote_database::scripts::SPACE_GUARD;
use crate::commands::{api_to_change, backups, support};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Format, terminal};
use atoll_model::size::format_size;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Read, Seek, Write};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use url::Url;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

pub(super) async fn run(args: DbImportArgs, global: &Global) -> Outcome {
    let mut remote = RemoteDatabase::find_single(&args.of, global).await?;
    remote.api = api_to_change(global)?;
    let can_ask = io::stdin().is_terminal() && args.source != "-";
    if !args.yes && !can_ask {
        return Err(Failure::usage(format!("an import replaces all data of {remote}")).fix("add --yes"));
    }
    let (name, reader) = open(&remote, &args.source).await?;
    let dump =
        Dump::open(reader, remote.database).map_err(|error| unchanged(&remote, refusal(&name, &error)))?;
    if !args.yes && !support::agreed(&format!("replace all data of {remote} with {name}?"))? {
        return Err(Failure::failed("nothing was changed"));
    }
    let backup = match args.no_backup {
        true => None,
        false => Some(back_up(&remote).await.map_err(|failure| unchanged(&remote, failure))?),
    };
    out::note(&format!("loading {name} beside the present data"));
    let (count, unit) = replace(&remote, dump, &name, backup.as_deref()).await?;
    match global.output {
        Format::Json => out::json(&json!({ format!("{unit}s"): count, "backup": backup })),
        Format::Table => {
            out::note(&format!(
                "{remote} now has the dump's {count} {unit}{}",
                if count == 1 { "" } else { "s" }
            ));
            backup.iter().for_each(|id| {
                out::note(&format!("`atoll backups restore {id:.8}` brings the former data back"))
            });
        }
    }
    Ok(())
}

/// Runs SQL in an empty database, all or nothing. Returns the number of its tables; `None` if it was not empty.
pub(in crate::commands) async fn initialize(
    of: &str,
    name: &str,
    sql: String,
    global: &Global,
) -> Outcome<Option<u64>> {
    let remote = RemoteDatabase::find_single(of, global).await?;
    if count_tables(&remote).await? > 0 {
        return Ok(None);
    }
    let dump =
        Dump::open(Box::new(io::Cursor::new(sql)), remote.database).map_err(|error| refusal(name, &error))?;
    Ok(Some(replace(&remote, dump, name, None).await?.0))
}

pub(in crate::commands) async fn table_count(of: &str, global: &Global) -> Outcome<u64> {
    count_tables(&RemoteDatabase::find_single(of, global).await?).await
}

async fn count_tables(remote: &RemoteDatabase) -> Outcome<u64> {
    let (count, _) = output_of(remote, ("count of its tables", remote.scripts().count), &[]).await?;
    count.trim().parse().map_err(|_| Failure::failed(format!("cannot count the tables of {remote}")))
}

/// Returns the number of tables or keys, and that noun.
async fn replace(
    remote: &RemoteDatabase,
    dump: Dump,
    name: &str,
    backup: Option<&str>,
) -> Outcome<(u64, String)> {
    let staged = format!("atoll_import_{:016x}", rand::random::<u64>());
    let loaded = tokio::select! {
        loaded = stage(remote, &staged, dump, name) => loaded,
        _ = terminal::ending_signal() => Err(Failure::failed("the import was interrupted")),
    };
    let content = match loaded.map_err(|failure| unchanged(remote, failure)) {
        Ok(()) => commit(remote, &staged, backup).await,
        Err(failure) => Err(failure),
    };
    if content.is_err()
        && remote.run(("clean-up", remote.scripts().discard), &[&staged], None, ignore).await.is_err()
    {
        out::note(&format!("warning: the partial copy {staged} may take space until the next import"));
    }
    content
}

/// Returns the source's name for messages, and its content.
async fn open(remote: &RemoteDatabase, source: &str) -> Outcome<(String, Box<dyn Read + Send>)> {
    if source == "-" {
        return Ok(("the input".to_owned(), Box::new(io::stdin())));
    }
    if source.contains("://") {
        let (name, file) = fetch(remote, source).await.map_err(|failure| unchanged(remote, failure))?;
        return Ok((name, Box::new(file)));
    }
    let name = out::harmless(source);
    if Path::new(source).is_dir() {
        return Err(Failure::usage(format!("{name} is a folder")).fix(
            "name a file; `pg_restore -f dump.sql FOLDER` makes one from a dump in the directory format",
        ));
    }
    let file = File::open(source).map_err(|error| failure::io(format!("cannot read {name}"), &error))?;
    Ok((name, Box::new(file)))
}

/// Has the database's own client dump another server, into a temporary file of this machine.
async fn fetch(remote: &RemoteDatabase, text: &str) -> Outcome<(String, File)> {
    let schemes: &[&str] = match remote.database {
        Database::Postgres => &["postgresql", "postgres"],
        Database::Redis => &["redis", "rediss"],
        Database::Mysql => &["mysql", "mariadb"],
    };
    // No message repeats the URL, which has a password.
    let invalid = || {
        Failure::usage(format!("the URL is not that of a {} server", remote.database.title())).fix(format!(
            "write {}://USER:PASSWORD@HOST:PORT/NAME, with %-escapes for special characters",
            schemes[0]
        ))
    };
    // After an unescaped character of the password, the rest of that would count as the host, which messages name.
    let is_clear = |url: &Url| {
        text.matches('@').count() == usize::from(!url.username().is_empty() || url.password().is_some())
    };
    let url = Url::parse(text)
        .ok()
        .filter(|url| schemes.contains(&url.scheme()) && is_clear(url))
        .ok_or_else(invalid)?;
    let host = url.host_str().ok_or_else(invalid)?.trim_matches(['[', ']']);
    let port = url.port().map(|port| port.to_string()).unwrap_or_default();
    let [user, password, path] = [url.username(), url.password().unwrap_or_default(), url.path()]
        .map(|part| percent_decode_str(part).decode_utf8_lossy());
    let lines = [text, host, &port, &user, &password, path.trim_start_matches('/')];
    if lines.iter().any(|line| line.contains(char::is_control)) {
        return Err(invalid());
    }
    let name = format!("the dump of {}", out::harmless(host));
    out::note(&format!("making {name}; what is written there from now on is not in it"));
    let (sender, input) = mpsc::channel(1);
    sender.try_send(Bytes::from(lines.join("\n") + "\n")).map_err(|_| invalid())?;
    drop(sender);
    let folder = std::env::temp_dir();
    let unwritable = |error| failure::io(format!("cannot write to {}", folder.display()), &error);
    let mut file = tempfile::tempfile_in(&folder).map_err(unwritable)?;
    let mut writer = ChunkWriter::new(&mut file, &folder);
    remote.run(("dump", remote.scripts().fetch), &[], Some(input), |chunk| writer.write(chunk)).await?;
    file.rewind().map_err(unwritable)?;
    Ok((name, file))
}

/// Returns the backup's id.
async fn back_up(remote: &RemoteDatabase) -> Outcome<String> {
    let advice = "`--no-backup` imports without a backup, so the present data can't be brought back";
    backups::back_up(&remote.api, &remote.app, &remote.service)
        .await
        .map_err(|failure| failure.details([advice.to_owned()]))?;
    backups::newest(&remote.api, &remote.app, &remote.service).await
}

async fn stage(remote: &RemoteDatabase, staged: &str, dump: Dump, name: &str) -> Outcome {
    let ((sender, input), (finished, result)) = (mpsc::channel(4), oneshot::channel());
    let (format, is_text) = if dump.is_text() { ("sql", true) } else { ("native", false) };
    // Unlike a task of the runtime, a thread that waits for standard input does not hold the program's end back.
    std::thread::spawn(move || {
        let mut writer =
            BufWriter::with_capacity(256 << 10, Upload { sender, bytes: 0, last_report: Instant::now() });
        let copied = dump
            .copy(&mut writer)
            .and_then(|skipped| writer.flush().map(|()| skipped).map_err(DumpError::Send));
        // The result comes before the end of the input, at which the script may fail for a lesser reason.
        let _nobody_waits = finished.send(copied);
    });
    let script = format!("{SPACE_GUARD}\n{}", remote.scripts().stage);
    let arguments = [staged, format];
    let load = remote.run(("import", &script), &arguments, Some(input), ignore);
    let copy = async {
        match result.await {
            Ok(Ok(skipped)) => Ok(Some(skipped)),
            // The script has ended, and says why. `pg_restore` need not read an archive's padding.
            Ok(Err(DumpError::Send(_))) => Ok((!is_text).then_some(0)),
            Ok(Err(error)) => Err(refusal(name, &error)),
            Err(_) => Ok(None),
        }
    };
    let (skipped, messages) = tokio::try_join!(biased; copy, load)?;
    messages.iter().for_each(|line| out::note(line));
    match skipped
        .ok_or_else(|| Failure::failed(format!("the client has stopped before the end of {name}")))?
    {
        0 => {}
        count => out::note(&format!(
            "left out {count} of its statements: those for owners, privileges and the other server"
        )),
    }
    Ok(())
}

/// Returns the number of tables or keys, and that noun.
async fn commit(remote: &RemoteDatabase, staged: &str, backup: Option<&str>) -> Outcome<(u64, String)> {
    let result = output_of(remote, ("exchange of the data", remote.scripts().commit), &[staged]).await;
    let way_back = backup.map(|id| format!("; `atoll backups restore {id:.8}` brings the former data back"));
    let advice = format!("`atoll connect {remote}` shows which data it has{}", way_back.unwrap_or_default());
    let (output, messages) = result.map_err(|failure| failure.fix(&advice))?;
    messages.iter().for_each(|line| out::note(line));
    let content = output
        .trim()
        .split_once(' ')
        .and_then(|(count, unit)| Some((count.parse().ok()?, out::harmless(unit))));
    content.ok_or_else(|| Failure::failed("the exchange of the data has not reported its result").fix(advice))
}

/// Runs a script, and returns the beginning of its output, and its messages.
async fn output_of(
    remote: &RemoteDatabase,
    script: (&str, &str),
    arguments: &[&str],
) -> Outcome<(String, Vec<String>)> {
    let mut output = String::new();
    let collect = |chunk: &[u8]| {
        output.extend(String::from_utf8_lossy(chunk).chars().take(100_usize.saturating_sub(output.len())));
        Ok(())
    };
    let messages = remote.run(script, arguments, None, collect).await?;
    Ok((output, messages))
}

#[expect(clippy::unnecessary_wraps, reason = "it stands for a writer")]
const fn ignore(_output: &[u8]) -> Outcome {
    Ok(())
}

fn refusal(name: &str, error: &DumpError) -> Failure {
    Failure::failed(format!("cannot import {name}: {error}"))
}

fn unchanged(remote: &RemoteDatabase, failure: Failure) -> Failure {
    failure.details([format!("{remote} is unchanged")])
}

/// Passes a dump to its script, and reports the progress.
struct Upload {
    sender: mpsc::Sender<Bytes>,
    bytes: u64,
    last_report: Instant,
}

impl Write for Upload {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.sender.blocking_send(Bytes::copy_from_slice(data)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.bytes += data.len() as u64;
        if self.last_report.elapsed() >= PROGRESS_INTERVAL {
            self.last_report = Instant::now();
            out::note(&format!("{} so far", format_size(self.bytes)));
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
