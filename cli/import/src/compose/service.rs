//! Reads one service of a Compose file.

use super::project::Project;
use super::variables::Place;
use super::{
    Draft, build, commands, dotenv, health, images, keys, order, ports, resources, secret_files, volumes,
};
use crate::app::{Service, Setting, Variable};
use crate::duration::parse_ms;
use crate::folder::join;
use crate::notes::Notes;
use crate::tree::{Fields, LocatedText, Node};
use crate::{ImportError, PathKind, names};
use atoll_model::variable::{ENVIRONMENT_NAME_RULE, is_environment_name};

/// The capabilities that a container has.
const CAPABILITIES: [&str; 10] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Maximum number of variables of a service, with those that later ones replace.
const VARIABLES_MAX: usize = 4096;

/// Returns `None` for a service that is left out.
pub(super) fn read(
    mut fields: Fields,
    name: &str,
    project: &mut Project<'_>,
    notes: &mut Notes,
) -> Result<Option<Draft>, ImportError> {
    let (line, key) = (fields.line, fields.path.clone());
    let hosts = vec![LocatedText { text: name.to_owned(), line }];
    let mut draft = Draft { service: Service::new(name, line), key, hosts, ..Draft::default() };
    build::read(&mut fields, &mut draft, project, notes);
    if draft.dockerfile.is_none() && draft.image.as_deref().is_some_and(images::is_proxy) {
        let what = "edges route requests and get certificates, so this proxy is left out: make the services behind it \
                    public, and write its rules under `[[host]]`";
        notes.todo(line, &draft.key, what);
        return Ok(None);
    }
    let mut deploy = fields.table("deploy", notes);
    let count = |count: &str| count.parse::<u32>().ok();
    let (replicas, scale) = (deploy.parsed("replicas", notes, count), fields.parsed("scale", notes, count));
    draft.service.scale = replicas.or(scale).map(|count| (count, count));
    if draft.service.scale == Some((0, 0)) {
        notes.lost(line, &draft.key, "it has no instances, and is left out");
        return Ok(None);
    }
    resources::read(&mut fields, &mut deploy, &mut draft.service, notes);
    draft.restart = super::restart::read(&mut fields, &mut deploy, notes);
    draft.stops_first = super::strategy::read(&mut deploy, notes);
    deploy.finish_except("x-", keys::DEPLOY, notes);
    env_files(&mut fields, &mut draft, project, notes)?;
    environment(fields.table("environment", notes), &mut draft, project, notes)?;
    commands::read(&mut fields, &mut draft)?;
    process(&mut fields, &mut draft, notes);
    ports::read(&mut fields, &mut draft, notes);
    draft.service.primary = fields.flag("x-atoll-primary") == Some(true);
    health::read(&mut fields, &mut draft, notes);
    order::read(&mut fields, &mut draft, notes);
    network(&mut fields, &mut draft, notes);
    privileges(&mut fields, &mut draft, notes);
    volumes::read(&mut fields, &mut draft, project, notes);
    secret_files::read(&mut fields, &mut draft, project, notes);
    fields.refuse(keys::SERVICE_ESSENTIAL, notes);
    fields.finish_except("x-", keys::SERVICE, notes);
    Ok(Some(draft))
}

fn env_files(
    fields: &mut Fields,
    draft: &mut Draft,
    project: &mut Project<'_>,
    notes: &mut Notes,
) -> Result<(), ImportError> {
    let key = fields.path_of("env_file");
    for item in fields.take("env_file").map(Node::into_items).unwrap_or_default() {
        let line = item.line;
        let (path, is_required, is_raw) = match item.text() {
            Some(path) => (path.to_owned(), true, false),
            None => {
                let mut long = Fields::of(item, key.clone(), notes);
                let path = long.text("path").map(|path| path.text).unwrap_or_default();
                let is_raw = long.parsed("format", notes, |format| (format == "raw").then_some(())).is_some();
                let is_required = long.flag("required") != Some(false);
                long.finish_except("x-", &[], notes);
                (path, is_required, is_raw)
            }
        };
        let path = project.path(line, &path);
        let input = format!("file:{path}");
        if project.folder.kind(&path) != PathKind::File {
            match is_required {
                false if project.deployed.is_some_and(|app| app.compose_inputs.contains(&input)) => notes.todo(
                    line,
                    &key,
                    format!("the last deploy had `{path}`, which is missing here: provide it, or take it out of `env_file`"),
                ),
                true => notes.todo(
                    line,
                    &key,
                    format!("`{path}` is missing, and with it its variables: create it"),
                ),
                false => notes.lost(
                    line,
                    &key,
                    format!("`{path}` is optional and missing, so it sets no variables"),
                ),
            }
            continue;
        }
        project.variables.used.extend((!is_required).then_some(input));
        let text = project.text(&path, line)?;
        for mut assignment in
            dotenv::read(&text, notes.add_file(&path), is_raw, &mut project.variables, notes)?
        {
            let place = Place { line, key: &key, takes_secrets: true };
            assignment.value =
                assignment.value.map(|value| project.variables.marked(&assignment.name, value, place));
            set(draft, assignment, project, notes)?;
        }
    }
    Ok(())
}

fn environment(
    fields: Fields,
    draft: &mut Draft,
    project: &mut Project<'_>,
    notes: &mut Notes,
) -> Result<(), ImportError> {
    for entry in fields.into_entries() {
        if !entry.node.is_null() && entry.node.text().is_none() {
            return Err(ImportError::new(
                entry.line,
                "the value of a variable is a list or a map: put it in quotes",
            ));
        }
        let value = entry.node.text().map(str::to_owned);
        set(draft, dotenv::Assignment { line: entry.line, name: entry.key, value }, project, notes)?;
    }
    Ok(())
}

/// Sets a variable. Without a value, it gets that of the environment or of `.env`.
fn set(
    draft: &mut Draft,
    dotenv::Assignment { line, name, value }: dotenv::Assignment,
    project: &mut Project<'_>,
    notes: &mut Notes,
) -> Result<(), ImportError> {
    let key = draft.key_of(&format!("environment.{name}"));
    let place = Place { line, key: &key, takes_secrets: true };
    let variables = &mut project.variables;
    let value =
        value.or_else(|| variables.value(&name, place, notes)).or_else(|| variables.missing_secret(&name));
    let env = &mut draft.service.env;
    env.retain(|variable| variable.name != name);
    match value {
        Some(_) if env.len() >= VARIABLES_MAX => {
            return Err(ImportError::new(line, "the service has too many variables"));
        }
        Some(_) if !is_environment_name(&name) => {
            let what = format!("{ENVIRONMENT_NAME_RULE}: set `{name}` in another way");
            notes.todo(line, &key, what);
        }
        Some(value) => env.push(Variable { name, line, value: Setting::Text(value) }),
        None => notes.lost(line, &key, "neither the environment nor `.env` has a value, so it is not set"),
    }
    Ok(())
}

/// How the program starts and stops.
fn process(fields: &mut Fields, draft: &mut Draft, notes: &mut Notes) {
    let settings = &mut draft.service.settings;
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
    };
    settings.user =
        fields.parsed("user", notes, |user| user.splitn(2, ':').all(is_name).then(|| user.to_owned()));
    settings.working_dir =
        fields.parsed("working_dir", notes, |path| path.starts_with('/').then(|| join("/", path)));
    settings.stop_signal = fields.parsed("stop_signal", notes, names::signal);
    settings.init = fields.flag("init");
    draft.service.stop_timeout_ms = fields.parsed("stop_grace_period", notes, |time| parse_ms(time, 1_000));
}

/// The networks that a service is in, and its further names there.
fn network(fields: &mut Fields, draft: &mut Draft, notes: &mut Notes) {
    draft.hosts.extend(fields.text("container_name"));
    if let Some(hostname) = fields.text("hostname").filter(|hostname| !hostname.text.is_empty()) {
        match atoll_model::names::is_hostname(&hostname.text) {
            true => draft.service.settings.hostname = Some(hostname.text.clone()),
            false => {
                notes.todo(hostname.line, &draft.key_of("hostname"), "it is no valid hostname: correct it")
            }
        }
        draft.hosts.push(hostname);
    }
    let networks = fields.table("networks", notes);
    let path = networks.path.clone();
    for entry in networks.into_entries() {
        let mut attachment = Fields::of(entry.node, format!("{path}.{}", entry.key), notes);
        draft.hosts.extend(attachment.take("aliases").map(Node::into_texts).unwrap_or_default());
        attachment.finish_except("x-", keys::ATTACHMENT, notes);
        draft.networks.insert(entry.key);
    }
    if draft.networks.is_empty() {
        draft.networks.insert("default".to_owned());
    }
    let Some(mode) = fields.text("network_mode") else { return };
    let key = fields.path_of("network_mode");
    match mode.text.as_str() {
        "" | "bridge" | "default" => {}
        "none" => notes.lost(
            mode.line,
            &key,
            "it can reach other services, and the internet unless it has `egress = []`",
        ),
        _ => notes.todo(
            mode.line,
            &key,
            "each instance has a network of its own: use `ports` and service names instead",
        ),
    }
}

fn privileges(fields: &mut Fields, draft: &mut Draft, notes: &mut Notes) {
    let mut names = |key: &str| -> Vec<LocatedText> {
        let all = fields.take(key).map(Node::into_texts).unwrap_or_default();
        let short = |name: &str| name.to_uppercase().trim_start_matches("CAP_").to_owned();
        all.into_iter().map(|name| LocatedText { text: short(&name.text), ..name }).collect()
    };
    let (added, dropped, options) = (names("cap_add"), names("cap_drop"), names("security_opt"));
    for name in added.iter().filter(|name| !CAPABILITIES.contains(&name.text.as_str())) {
        notes.todo(
            name.line,
            &draft.key_of("cap_add"),
            format!("no container gets the capability {}", name.text),
        );
    }
    if let Some(option) = options.iter().find(|option| !option.text.starts_with("NO-NEW-PRIVILEGES")) {
        let what = "containers have the engine's default profiles, and can never gain privileges";
        notes.lost(option.line, &draft.key_of("security_opt"), what);
    }
    let settings = &mut draft.service.settings;
    // Here, `read_only` takes all capabilities too, so that an entrypoint could not leave the user root.
    let is_unprivileged =
        settings.user.as_ref().is_some_and(|user| !matches!(user.split(':').next(), Some("0" | "root")));
    let needs_none = is_unprivileged || added.is_empty() && dropped.iter().any(|name| name.text == "ALL");
    let read_only = fields.text("read_only").filter(LocatedText::is_true);
    settings.read_only = read_only.is_some() && needs_none && settings.disk_bytes.is_none();
    if settings.read_only {
        return;
    }
    if let Some(said) = read_only {
        let what = "the root stays writable, since `read_only` here takes all capabilities too: set `user` to keep it";
        notes.lost(said.line, &draft.key_of("read_only"), what);
    }
    if let Some(name) = dropped.first() {
        let what = "the container keeps the capabilities to change its user and the owners of its files";
        notes.lost(name.line, &draft.key_of("cap_drop"), what);
    }
}
