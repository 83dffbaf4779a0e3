//! `atoll setup`

mod remote_options;

use super::advice::Summary;
use super::install::{self, BACKUP_FOLDER, CONFIG_FOLDER};
use super::node_file::{NodeFile, NodeIdentity};
use super::shell::{Input, Shell};
use super::step::{Journal, Step};
use super::{add, bucket, context, engine, etcd, restore, verify};
use crate::api::Api;
use crate::args::{Global, SetupArgs};
use crate::commands::platform::recovery;
use crate::commands::support::agreed;
use crate::contexts::{Context, SelectedContext};
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out;
use atoll_api_types::settings::{SettingView, SettingsView};
use atoll_control::BackupsConfig;
use atoll_model::{Role, Roles};
use atoll_node::config::{NodeConfig, PublicAddress};
use atoll_process::address::{is_private, of_default_route};
use atoll_process::text;
use std::io::IsTerminal;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use toml_edit::Value;

const REGION: &str = "main";
const ACME: &str = "letsencrypt";
const FILE_BYTES_MAX: u64 = 256 * 1024;

pub(in crate::commands) async fn run(mut args: SetupArgs, global: &Global) -> Outcome {
    args.zone = args.zone.as_deref().map(zone).transpose()?;
    args.public_name = args
        .public_name
        .as_deref()
        .map(zone)
        .transpose()
        .map_err(|failure| failure.place("--public-name").fix("name one such as atoll.example.com"))?;
    args.email = args.email.as_deref().map(contact).transpose()?;
    let bucket = args.bucket.config()?;
    let (mut summary, context) = match args.server.clone() {
        Some(server) => over_ssh(&server, &mut args).await?,
        None => here(&mut args, bucket.as_ref()).await?,
    };
    if let Some(context) = context.filter(|_| args.bucket.restore.is_some() && !args.recovery.over_ssh) {
        let view = recovery::resume(&Api::new(&context)?, &args.recovery.map_region).await;
        summary.recovery = Some(view.inspect_err(|_| summary.print_to_stderr())?);
    }
    summary.print(global.output);
    summary.recovery.as_ref().map_or(Ok(()), recovery::report)
}

/// Takes it as people paste it: `*.Apps.Example.com.`
fn zone(text: &str) -> Outcome<String> {
    let name = idna::domain_to_ascii_strict(text.trim().trim_start_matches("*.").trim_end_matches('.'));
    name.ok().filter(|name| !name.is_empty() && name.parse::<IpAddr>().is_err()).ok_or_else(|| {
        Failure::usage(format!("`{}` is not a domain", out::harmless(text)))
            .place("--zone")
            .fix("name one such as apps.example.com")
    })
}

fn contact(email: &str) -> Outcome<String> {
    let contact = format!("mailto:{}", email.trim().trim_start_matches("mailto:"));
    atoll_control::check_contact(&contact).map(|()| contact).map_err(|_| {
        Failure::usage(format!("`{}` is not an e-mail address", out::harmless(email)))
            .place("--email")
            .fix("name one such as ops@example.com")
    })
}

/// Also returns the context for the platform, unless this is a dry run.
async fn over_ssh(server: &str, args: &mut SetupArgs) -> Outcome<(Summary, Option<SelectedContext>)> {
    let shell = Shell::open(Some(server))?;
    let is_new = shell
        .run(&format!("test -e {} || echo new", super::node_file::PATH), Input::Nothing)?
        .contains("new");
    if args.bucket.restore.is_none() && (is_new || args.acme.is_some()) {
        agree_to_terms(args)?;
        args.yes = true;
    }
    args.reached_at = shell.address();
    let output = shell.run_atoll(args.program.as_deref(), &args.words(), &args.files(), Input::Nothing)?;
    let summary = Summary::read(&output)?;
    let (false, Some(api), Some(data_dir)) = (summary.dry_run, summary.api.clone(), &summary.data_dir) else {
        return Ok((summary, None));
    };
    args.zone.get_or_insert_with(|| summary.zone.clone());
    let read = |file: &str| {
        shell.run(&format!("cat {}", super::shell::quoted(&format!("{data_dir}/{file}"))), Input::Nothing)
    };
    let (token, ca) = (read(atoll_control::ADMIN_TOKEN_FILE)?, read("identity/roots.pem")?);
    let context = context::add(args, api.clone(), &token, ca, Api::new).await.map_err(|failure| {
        summary.print_to_stderr();
        match failure.exit {
            Exit::Unreachable => failure.fix(format!(
                "the platform runs; open the API's port ({api}) for this machine in the server's firewall and the \
                 provider's, and run this command again"
            )),
            _ => failure,
        }
    })?;
    Ok((summary, Some(context)))
}

/// Ctrl-C on the laptop ends only ssh. This side learns of it when it writes.
fn note_unless_interrupted(line: &str) -> Outcome {
    use std::io::Write;
    match writeln!(std::io::stderr(), "{line}") {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            Err(Failure::silent(Exit::Interrupted))
        }
        _ => Ok(()),
    }
}

async fn here(
    args: &mut SetupArgs,
    bucket: Option<&BackupsConfig>,
) -> Outcome<(Summary, Option<SelectedContext>)> {
    let _lock = install::lock_machine("setup", args.machine.dry_run)?;
    let mut journal = Journal::new(args.machine.dry_run);
    let mut file = NodeFile::open(&mut journal)?;
    let existing = file.existing()?;
    let public = public_address(args, existing.as_ref())?;
    let (source, new_bucket) = if args.bucket.restore.is_some() { (bucket, None) } else { (None, bucket) };
    let backup = match source {
        Some(source) => restore::plan(args, source, existing.as_ref()).await?,
        None => None,
    };
    let node = identity(args, existing.as_ref())?;
    file.set_node(&node, &args.machine, public);
    let files = match &backup {
        Some(backup) => restore::configure(&mut file, backup),
        None => set_control(&mut file, args, &node, existing.as_ref())?,
    };
    if args.delegate {
        file.set_dns(args.zone(), public);
    }
    let mut config = file.config()?;
    let acme_warning = check_settings(&mut config, existing.as_ref(), args, &files).await?;
    if let Some(bucket) = new_bucket {
        bucket::probe(&config, bucket).await?;
    }
    file.confirm(&args.machine)?;
    install::check_ports(&config)?;
    let plan = engine::plan(&config, &args.machine, &journal)?;
    let has_containers = plan == engine::EnginePlan::Install;

    note_unless_interrupted(&format!("setting up {node} at {public}"))?;
    install::install(&config, existing.is_some(), &mut journal)?;
    let no_etcd = etcd::install(&mut journal).await?;
    let engine_warning = engine::install(plan, &config, &mut journal).await?;
    journal.take(files.into_iter().chain([Step::write(
        PublicAddress::file(&config.data_dir),
        format!("{public}\n"),
        0o600,
    )]))?;
    let has_changed = file.save(&mut journal)? || has_containers && verify::needs_new_probe(&config).await;
    let mut summary = Summary::of(&config, public, args.zone());
    summary.backup = backup.as_ref().map(|backup| backup.inventory.clone());
    if let Some((backup, source)) = backup.zip(source).filter(|_| !journal.is_dry_run) {
        summary.warnings = restore::download(backup, source, &config, &args.recovery).await?;
        note_unless_interrupted("starting the recovered platform")?;
    }
    install::start(has_changed, &mut journal)?;

    summary.warnings.extend(no_etcd.map(|why| format!("a second control node can't join yet: {why}")));
    summary.warnings.extend(engine_warning.into_iter().chain(acme_warning));
    (summary.dry_run, summary.steps) = (journal.is_dry_run, journal.steps);
    advise(&mut summary, &config, args, public).await;
    if summary.dry_run {
        return Ok((summary, None));
    }
    let context = finish(&config, args, (has_containers, new_bucket), &mut summary).await;
    let context = context.inspect_err(|_| summary.print_to_stderr())?;
    Ok((summary, Some(context)))
}

/// Compares the options with the running platform, and tries a new CA. Returns a warning about that.
async fn check_settings(
    config: &mut NodeConfig,
    existing: Option<&NodeConfig>,
    args: &SetupArgs,
    files: &[Step],
) -> Outcome<Option<String>> {
    let changes_root = files.iter().any(|step| !step.is_done());
    let stored = match existing.filter(|_| install::is_active()) {
        Some(running) => stored_settings(running, args).await,
        None => Vec::new(),
    };
    check_stored_settings(&stored, config, args, changes_root)?;
    if let Some(name) = stored.iter().find(|setting| setting.key == "public_name") {
        config.control.public_name = name.value.as_str().map(str::to_owned);
    }
    check_acme(existing, config, args, changes_root).await
}

async fn advise(summary: &mut Summary, config: &NodeConfig, args: &SetupArgs, public: IpAddr) {
    summary.check_dns(config, args.zone()).await;
    summary.check_public_name(config);
    summary.check_build();
    summary.check_ufw();
    summary.api = Some(format!("https://{}", SocketAddr::new(public, config.control.api_listen.port())));
    summary.data_dir = Some(config.data_dir.display().to_string());
    if args.recovery.rehearsal {
        summary.omit_dns();
    }
    if args.bucket.restore.is_some() && !summary.dry_run {
        restore::advise(summary, args.recovery.rehearsal);
    }
}

/// Checks the running platform, and adds the command for the next server to the summary.
async fn finish(
    config: &NodeConfig,
    args: &SetupArgs,
    (has_containers, new_bucket): (bool, Option<&BackupsConfig>),
    summary: &mut Summary,
) -> Outcome<SelectedContext> {
    verify::ready(config).await?;
    // A failure is reported once the context exists, with which `atoll doctor` works.
    let images = if has_containers { verify::images(config).await } else { Ok(false) };
    let (address, token, ca) = admin_access(config)?;
    let context = context::add(args, address, &token, ca, Api::for_starting_node).await?;
    let api = Api::for_starting_node(&context)?;
    summary.builds_images = images?;
    check_stored_settings(&stored_settings(config, args).await, config, args, false)?;
    if let Some(bucket) = new_bucket {
        summary.recovery_key = Some(bucket::enable(&api, config, bucket, args.yes).await?);
        // The node has restarted, and repeats its probe.
        verify::ready(config).await?;
        summary.builds_images = has_containers && verify::images(config).await?;
    }
    verify::platform(&api, config.name.as_str(), false).await?;
    // After a recovery, the platform's own apps are the test.
    if args.bucket.restore.is_some() {
        return Ok(context);
    }
    if summary.builds_images {
        let own_edge = config.edge.http.first().copied().filter(|_| config.roles.has(Role::Edge));
        verify::self_test(&context, config.region.as_str(), own_edge).await?;
    }
    let roles = [Role::Edge, Role::Gateway, Role::Host];
    let (_, token) = add::create_token(&api, &roles, &config.site, &config.region).await?;
    summary.join_command = Some(format!("atoll join {token}"));
    out::note(&format!(
        "the platform runs; `atoll launch` in an app's folder serves it at https://APP.{}",
        args.zone()
    ));
    Ok(context)
}

/// The address of this node's API, its admin token, and its CA.
fn admin_access(config: &NodeConfig) -> Outcome<(String, String, String)> {
    let [token, ca] =
        [atoll_control::ADMIN_TOKEN_FILE, "identity/roots.pem"].map(|file| read(&config.data_dir.join(file)));
    let listen = config.control.api_listen;
    let address = match listen.ip() {
        // Whatever address the machine gets later.
        ip if ip.is_unspecified() => format!("https://localhost:{}", listen.port()),
        ip => format!("{}://{listen}", if ip.is_loopback() { "http" } else { "https" }),
    };
    Ok((address, token?.trim().to_owned(), ca?))
}

/// Tries a CA that the options change. One that fails must not replace another; a new platform gets a warning.
async fn check_acme(
    existing: Option<&NodeConfig>,
    config: &NodeConfig,
    args: &SetupArgs,
    changes_root: bool,
) -> Outcome<Option<String>> {
    let before = existing.and_then(|config| config.control.acme.as_ref());
    let changed = config
        .control
        .acme
        .clone()
        .filter(|acme| args.acme.is_some() && (changes_root || Some(acme) != before));
    let Some(mut acme) = changed else { return Ok(None) };
    acme.root = args.acme_root.clone().or(acme.root);
    let Err(why) = atoll_control::check_acme(&acme).await else { return Ok(None) };
    let what = format!("this server gets no certificates from that CA: {}", out::harmless(&why));
    match before {
        Some(_) => {
            Err(Failure::failed(format!("{what}; nothing was changed")).fix("correct --acme or --acme-root"))
        }
        None => Ok(Some(what)),
    }
}

/// The settings in the running platform's store.
async fn stored_settings(running: &NodeConfig, args: &SetupArgs) -> Vec<SettingView> {
    let fetch = async {
        let (api, token, ca) = admin_access(running)?;
        let context = Context { api, token: Some(token), ca: Some(ca) };
        Api::new(&SelectedContext { name: args.zone().to_owned(), context })?
            .get_if_known("/v1/platform/settings")
            .await
    };
    // This command also repairs a control that does not answer, and asks again afterwards.
    let view: SettingsView =
        atoll_api_types::decode(&fetch.await.ok().flatten().unwrap_or_default()).unwrap_or_default();
    view.settings.into_iter().filter(|setting| setting.source == "store").collect()
}

/// Fails if an option would have no effect, because the store has its section.
fn check_stored_settings(
    stored: &[SettingView],
    config: &NodeConfig,
    args: &SetupArgs,
    changes_root: bool,
) -> Outcome {
    let of_file = serde_json::json!(config.control);
    let options = [
        ("acme.directory", args.acme.is_some()),
        ("acme.contact", args.email.is_some()),
        ("acme.root", changes_root),
        ("public_name", args.public_name.is_some()),
    ];
    for (key, _) in options.into_iter().filter(|(_, is_given)| *is_given) {
        let in_store = stored.iter().find(|setting| setting.key == key).map(|setting| &setting.value);
        let has_section = stored.iter().any(|setting| setting.key.split('.').next() == key.split('.').next());
        if has_section && in_store != of_file.pointer(&format!("/{}", key.replace('.', "/"))) {
            return Err(Failure::failed(format!(
                "`{key}` was not changed: the platform's stored settings override this node's file"
            ))
            .fix(format!("run `atoll platform set {key}=…`, or leave that option out")));
        }
    }
    Ok(())
}

fn read(path: &Path) -> Outcome<String> {
    text::read_file(path, FILE_BYTES_MAX)
        .map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))
}

fn identity(args: &SetupArgs, existing: Option<&NodeConfig>) -> Outcome<NodeIdentity> {
    let known = existing.map(NodeIdentity::of);
    let invalid = |error: atoll_model::NameError| Failure::usage(error.to_string());
    let region = args
        .region
        .clone()
        .or_else(|| Some(known.clone()?.region))
        .map_or_else(|| REGION.parse(), Ok)
        .map_err(invalid)?;
    let site = args
        .site
        .clone()
        .or_else(|| Some(known.clone()?.site))
        .map_or_else(|| format!("{region}1").parse(), Ok)
        .map_err(invalid)?;
    let name = args.machine.name.clone().or_else(|| Some(known.clone()?.name));
    let name = name.map_or_else(|| format!("{site}-a").parse(), Ok).map_err(invalid)?;
    let roles = known.as_ref().map_or_else(|| Roles::from_iter(Role::ALL), |known| known.roles);
    let wanted = NodeIdentity { name, site, region, roles };
    let has_run = existing.is_some_and(|config| config.data_dir.join("identity").exists());
    match known {
        Some(known) if !known.roles.has(Role::Control) => Err(Failure::usage(format!(
            "this server is {known} of a platform already"
        ))
        .fix("`atoll nodes remove`, `atoll uninstall`, and removing /var/lib/atoll make it a fresh one")),
        Some(known) if known != wanted && has_run => {
            Err(Failure::usage(format!("this server is {known}, which can't be renamed or moved"))
                .fix("leave --name, --site and --region out"))
        }
        _ => Ok(wanted),
    }
}

fn public_address(args: &SetupArgs, existing: Option<&NodeConfig>) -> Outcome<IpAddr> {
    let routed = of_default_route();
    let of_existing = existing.map(|config| config.gossip.advertise.unwrap_or(config.gossip.listen).ip());
    let found = [routed, args.reached_at].into_iter().flatten().find(|ip| !is_private(*ip));
    args.machine.public_address.or(of_existing).or(found).ok_or_else(|| {
        let (own, example) = match routed {
            Some(ip) => (
                format!("only the private address {ip}"),
                format!("; for a platform in this network only, that is {ip}"),
            ),
            None => ("no default route".to_owned(), String::new()),
        };
        Failure::usage(format!("this server has {own}, so its public address is not known"))
            .fix(format!("name the one at which clients reach it with --public-address{example}"))
    })
}

/// Returns the files that the keys name.
fn set_control(
    file: &mut NodeFile,
    args: &SetupArgs,
    node: &NodeIdentity,
    existing: Option<&NodeConfig>,
) -> Outcome<Vec<Step>> {
    file.set("control.zone", args.zone());
    if let Some(name) = &args.public_name {
        file.set("control.public_name", name.as_str());
    }
    file.suggest("control.regions", Value::from_iter([node.region.as_str()]));
    file.suggest("control.backups.folder", BACKUP_FOLDER);
    let has_acme = existing.is_some_and(|config| config.control.acme.is_some());
    let directory = args.acme.as_deref().or_else(|| existing.is_none().then_some(ACME));
    if directory == Some("off") && has_acme {
        return Err(Failure::usage("`--acme off` is only for a platform that was set up without ACME")
            .fix("leave that option out; `atoll platform unset acme` turns ACME off"));
    }
    let directory = directory.filter(|directory| *directory != "off");
    if let Some(directory) = directory {
        if !has_acme {
            agree_to_terms(args)?;
        }
        file.set("control.acme.directory", directory);
        file.set("control.acme.terms_agreed", true);
    }
    match &args.email {
        Some(_) if directory.is_none() && !has_acme => {
            return Err(Failure::usage("--email is for the CA, and ACME is off"));
        }
        Some(email) => file.set("control.acme.contact", Value::from_iter([email.as_str()])),
        None => {}
    }
    let Some(root) = args.acme_root.as_ref().filter(|_| directory.is_some()) else { return Ok(Vec::new()) };
    let (pem, path) = (read(root)?, format!("{CONFIG_FOLDER}/acme-root.pem"));
    crate::api::trusting(pem.as_bytes())
        .map_err(|error| Failure::usage(error.to_string()).place("--acme-root"))?;
    file.set("control.acme.root", path.as_str());
    Ok(vec![Step::write(path, pem, 0o644)])
}

fn agree_to_terms(args: &SetupArgs) -> Outcome {
    let terms = match args.acme.as_deref().unwrap_or(ACME) {
        _ if args.yes || args.machine.dry_run => return Ok(()),
        "off" => return Ok(()),
        "letsencrypt" | "letsencrypt-staging" => {
            "the terms of Let's Encrypt (https://letsencrypt.org/repository/)".to_owned()
        }
        url => format!("the terms of the CA at {}", out::harmless(url)),
    };
    if std::io::stdin().is_terminal()
        && agreed(&format!("certificates need your agreement to {terms}; do you agree?"))?
    {
        return Ok(());
    }
    Err(Failure::usage(format!("certificates need your agreement to {terms}"))
        .fix("add --yes to agree, or --acme off to use a test CA"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_taken_as_people_paste_it() {
        assert_eq!(zone(" *.Apps.Example.com. ").unwrap(), "apps.example.com");
        assert_eq!(zone("bücher.example").unwrap(), "xn--bcher-kva.example");
        for wrong in ["", "https://apps.example.com", "192.0.2.1", "a b.example", "apps..example"] {
            assert!(zone(wrong).is_err(), "{wrong}");
        }
    }
}
