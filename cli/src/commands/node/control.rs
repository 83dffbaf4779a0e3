//! `atoll control backup`, `atoll control restore`: on control's own machine, since they handle the platform's keys.

use crate::args::{ControlBackupArgs, ControlCommand, ControlRestoreArgs, Global};
use crate::commands::{block_on, support};
use crate::failure::{Failure, Outcome, io as io_failure};
use crate::out::{self, Format};
use atoll_control::{Difference, archive};
use atoll_http_client::{Client, Limits};
use atoll_model::Role;
use atoll_node::admin::STORE_PAGE;
use atoll_node::config::NodeConfig;
use atoll_process::files::{self, LockError};
use atoll_process::text::{self, chain};
use atoll_sealed::{Key, Lock};
use bytes::Bytes;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::json;
use std::fs::OpenOptions;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// Control holds its store in memory, so that is the bound of its size.
const STORE_LIMITS: Limits = Limits { timeout: Duration::from_secs(600), body_bytes_max: usize::MAX };
/// A node without open streams ends within this time of `systemctl stop`.
const STOP_WAIT: Duration = Duration::from_secs(12);
/// Longest passphrase or key file, in bytes.
const SECRET_BYTES_MAX: u64 = 64 * 1024;
/// How many names of a kind are shown.
const NAMES_MAX: usize = 5;

pub(super) fn run(command: ControlCommand, global: &Global) -> Outcome {
    match command {
        ControlCommand::Backup(args) => block_on(backup(args)),
        ControlCommand::Restore(args) => block_on(restore(args, global)),
    }
}

fn load(path: &Path) -> Outcome<NodeConfig> {
    let config = NodeConfig::load(path).map_err(|error| Failure::usage(chain(&error)))?;
    if config.roles.has(Role::Control) {
        return Ok(config);
    }
    Err(Failure::usage(format!("{} is not the configuration of a control node", path.display())))
}

async fn backup(args: ControlBackupArgs) -> Outcome {
    let config = load(&args.config)?;
    let lock = match &args.recipient {
        Some(key) => Lock::Recipient(key.parse().map_err(|error: atoll_sealed::KeyError| {
            Failure::usage(error.to_string()).place("--recipient")
        })?),
        None => Lock::Passphrase(passphrase(args.passphrase_file.as_deref(), true)?),
    };
    let socket = config.data_dir.join("admin.sock");
    let store = match running_store(&socket).await? {
        Some(text) if text.is_empty() => match store_of_leader(&config).await {
            Ok(text) => Some(text),
            // The node may be draining.
            Err(failure) => stopped(&config).map(|_| None).map_err(|_| failure)?,
        },
        store => store,
    };
    // Without a running control, nobody may start one meanwhile.
    let _stopped = if store.is_none() { Some(stopped(&config)?) } else { None };
    let about = if args.file == Path::new("-") {
        seal(&lock, io::stdout().lock(), &config, store, !args.without_uploads).await?
    } else {
        let partial = args.file.with_added_extension("partial");
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&partial);
        let file = file.map_err(|error| io_failure(format!("cannot write {}", partial.display()), &error))?;
        let sealed = seal(&lock, &file, &config, store, !args.without_uploads).await;
        let about = sealed.inspect_err(|_| drop(std::fs::remove_file(&partial)))?;
        let done = atoll_os::files::persist(file, &partial, &args.file);
        done.map_err(|error| io_failure(format!("cannot write {}", args.file.display()), &error))?;
        about
    };
    out::note(&format!("backed up control at revision {}", about.revision));
    Ok(())
}

async fn seal(
    lock: &Lock,
    file: impl Write,
    config: &NodeConfig,
    store: Option<Vec<u8>>,
    with_uploads: bool,
) -> Outcome<archive::ArchiveMetadata> {
    let failed = |error| io_failure("cannot write the backup", &error);
    let mut sealed = lock.seal(file).map_err(failed)?;
    let about = archive::write(&config.control, &config.data_dir, store, with_uploads, &mut sealed)
        .await
        .map_err(|error| Failure::failed(chain(&error)))?;
    sealed.finish().and_then(|mut file| file.flush()).map_err(failed)?;
    Ok(about)
}

/// Asks the running control for its store. `None`: none runs. Empty: it does not lead.
async fn running_store(socket: &Path) -> Outcome<Option<Vec<u8>>> {
    let failed = |error: &dyn std::error::Error| {
        Failure::failed(format!("the running control does not give its store: {}", chain(error)))
    };
    match UnixStream::connect(socket).await {
        Ok(_) => {}
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
            return Ok(None);
        }
        Err(error) => {
            return Err(io_failure(format!("cannot reach control at {}", socket.display()), &error));
        }
    }
    let request = http::Request::get(format!("http://control{STORE_PAGE}")).body(Bytes::new());
    let request = request.map_err(|error| failed(&error))?;
    let client = Client::builder().unix_socket(socket.to_owned()).build();
    let answer = client.fetch(request, STORE_LIMITS).await.map_err(|error| failed(&error))?;
    if !answer.status().is_success() {
        return Err(Failure::failed("the running control is of an earlier version: upgrade it first"));
    }
    Ok(Some(answer.into_body().to_vec()))
}

async fn store_of_leader(config: &NodeConfig) -> Outcome<Vec<u8>> {
    let text = archive::text_at_follower(&config.control, &config.data_dir).await.map_err(|error| {
        Failure::failed(chain(&error))
            .fix("if etcd has lost its quorum, stop this node: the backup is then made from its own copy")
    })?;
    text.ok_or_else(|| Failure::failed("control has just started").fix("try again in a moment"))
}

/// Makes sure that the node does not run, and can't start meanwhile.
fn stopped(config: &NodeConfig) -> Outcome<files::FileLock> {
    files::private_dir(&config.data_dir)
        .map_err(|error| io_failure(format!("cannot open {}", config.data_dir.display()), &error))?;
    let path = config.data_dir.join("lock");
    let (mut attempt, start) = (files::lock(&path), Instant::now());
    if matches!(attempt, Err(LockError::Held { .. })) {
        out::note("waiting for the node to stop…");
    }
    // With hot restart, the process that serves outlives the service manager's stop.
    while matches!(attempt, Err(LockError::Held { .. })) && start.elapsed() < STOP_WAIT {
        std::thread::sleep(Duration::from_millis(100));
        attempt = files::lock(&path);
    }
    let lock = attempt.map_err(|error| match error {
        LockError::Held { .. } => Failure::failed(format!("the node `{}` runs", config.name))
            .fix("stop it first; if you just did, try again in a few seconds, when it has drained"),
        other => Failure::failed(chain(&other)),
    })?;
    archive::give_to_owner_of(&config.data_dir, &path)
        .map_err(|error| io_failure(format!("cannot change the owner of {}", path.display()), &error))?;
    Ok(lock)
}

async fn restore(args: ControlRestoreArgs, global: &Global) -> Outcome {
    let config = load(&args.config)?;
    let _stopped = stopped(&config)?;
    let key = match &args.identity {
        Some(path) => {
            let text = secret(path)?;
            let parsed =
                text.parse().map_err(|error: atoll_sealed::KeyError| Failure::usage(error.to_string()));
            Key::Identity(parsed.map_err(|failure| failure.place("--identity"))?)
        }
        None => Key::Passphrase(passphrase(args.passphrase_file.as_deref(), false)?),
    };
    let shown = args.file.display().to_string();
    let file: Box<dyn Read> = if args.file == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        let file = std::fs::File::open(&args.file);
        Box::new(file.map_err(|error| io_failure(format!("cannot read {shown}"), &error))?)
    };
    let opened =
        key.open(file).map_err(|error| Failure::failed(format!("cannot open {shown}: {}", chain(&error))))?;
    let restoration = archive::read(&config.control, &config.data_dir, opened, args.keys_only)
        .await
        .map_err(|error| Failure::failed(chain(&error)))?;
    if !args.keys_only {
        show(&restoration, global);
    }
    if args.dry_run {
        restoration.discard();
        return Ok(());
    }
    if !args.yes && !support::agreed("put this backup in place?")? {
        restoration.discard();
        return Err(Failure::failed("nothing was changed"));
    }
    let before = restoration.apply().await.map_err(|error| Failure::failed(chain(&error)))?;
    out::note(&format!("the backup is in place; what was there before is in {}", before.display()));
    if !args.keys_only {
        out::note("start the node: its records replace those that other nodes have");
    }
    Ok(())
}

fn show(restoration: &archive::Restoration, global: &Global) {
    let about = &restoration.about;
    let differences = restoration.differences.as_deref();
    let restores_access = |one: &Difference| match one.kind.as_str() {
        "api-token" => !one.comes.is_empty(),
        "member" => !one.comes.is_empty() || !one.changes.is_empty(),
        _ => false,
    };
    if differences.is_none_or(|all| all.iter().any(restores_access)) {
        out::note(
            "warning: tokens that were revoked and members who were removed since the backup get their access back; \
             afterwards, check `atoll tokens api list` and `atoll members` of each organization",
        );
    }
    if global.output == Format::Json {
        let of = |one: &Difference| json!({ "kind": one.kind, "comes": one.comes, "goes": one.goes, "changes": one.changes });
        let all = differences.map(|all| all.iter().map(of).collect::<Vec<_>>());
        out::json(&json!({ "created_ms": about.created_ms, "revision": about.revision, "differences": all }));
        return;
    }
    out::note(&format!("a backup of {}, revision {}", out::date(about.created_ms), about.revision));
    match differences {
        None => out::note("there is no store yet"),
        Some([]) => out::note("it has the same apps, domains, nodes and settings as the store that is there"),
        Some(all) => all.iter().for_each(|one| {
            for (what, names) in [("comes back", &one.comes), ("GOES", &one.goes), ("changes", &one.changes)]
            {
                if !names.is_empty() {
                    out::data(&format!("{:10} {:18} {}", what, one.kind, few(names)));
                }
            }
        }),
    }
    out::note("nodes and volumes stay as they are; services that change are replaced instance by instance");
}

fn few(names: &[String]) -> String {
    let shown: Vec<String> = names.iter().take(NAMES_MAX).map(|name| out::harmless(name)).collect();
    match names.len().checked_sub(NAMES_MAX) {
        Some(more @ 1..) => format!("{}, and {more} more", shown.join(", ")),
        _ => shown.join(", "),
    }
}

fn secret(path: &Path) -> Outcome<String> {
    let text = text::read_file(path, SECRET_BYTES_MAX);
    text.map_err(|error| io_failure(format!("cannot read {}", path.display()), &error))
}

/// Reads the passphrase from a file, or asks for it on the terminal.
fn passphrase(file: Option<&Path>, is_new: bool) -> Outcome<String> {
    let passphrase = match file {
        Some(path) => secret(path)?.trim_end_matches(['\r', '\n']).to_owned(),
        None if !io::stdin().is_terminal() => {
            return Err(Failure::usage("there is no terminal to ask for a passphrase")
                .fix("use --passphrase-file, or a key (`atoll control --help` has examples)"));
        }
        None => {
            let first = ask("passphrase: ")?;
            if is_new && ask("again: ")? != first {
                return Err(Failure::failed("the passphrases differ; nothing was written"));
            }
            first
        }
    };
    if passphrase.is_empty() {
        return Err(Failure::usage("the passphrase is empty"));
    }
    Ok(passphrase)
}

/// Reads a line that is not shown.
fn ask(prompt: &str) -> Outcome<String> {
    let failed = |error: io::Error| io_failure("cannot read the passphrase", &error);
    out::note_raw(prompt);
    let stdin = io::stdin();
    let shown = tcgetattr(&stdin).map_err(|error| failed(error.into()))?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &hidden).map_err(|error| failed(error.into()))?;
    let mut line = String::new();
    let read = stdin.lock().read_line(&mut line);
    let restored = tcsetattr(&stdin, OptionalActions::Flush, &shown);
    out::note_raw("\n");
    read.map_err(failed)?;
    restored.map_err(|error| failed(error.into()))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
