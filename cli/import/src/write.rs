//! Writes an app down as the text of a manifest.

mod container;

use crate::app::{App, Check, FurtherPort, Probe, Protocol, Service, Setting, Variable};
use crate::notes::{FILE_LINES, Note};
use crate::{Options, amount, duration};
use atoll_manifest::VERSION;
use atoll_model::{AppName, Concurrency, RegionName, Scaling};
use std::fmt::Write;
use std::ops::RangeInclusive;

/// Maximum length of a comment's line.
const COLUMNS: usize = 110;
/// Maximum length of what is said about a variable that has no value.
const FROM_CHARS_MAX: usize = 140;
/// For a source whose proxy lets requests wait, without saying how many or how long.
const QUEUE: &str = "queue = { max = 1000, wait = \"30s\" }";

pub(crate) fn manifest(app: &App, name: &AppName, options: &Options<'_>, notes: &[Note]) -> String {
    let mut text = comment(&format!(
        "Made from {} by `atoll import`. `atoll plan` shows what it deploys.",
        options.file
    ));
    for note in notes.iter().filter(|note| note.to_do && !note.in_place) {
        text += &comment(&format!("TODO: {}: {} ({}).", note.keys(), note.what, lines_of(note)));
    }
    let _ = write!(text, "manifest = {VERSION}\napp = \"{name}\"\n\n[regions]\n");
    let scale = common_scale(&app.services);
    text += &regions(options.regions, &app.chosen_regions, scale);
    if !app.env.is_empty() {
        text += "\n[env]\n";
        app.env.iter().for_each(|variable| text += &setting(variable));
    }
    for service in &app.services {
        text += &of_service(service, app, options, scale);
    }
    text + &routes(app) + cache_rules(app) + &left_behind(options.file, notes)
}

fn cache_rules(app: &App) -> &'static str {
    if !app.bypasses_cache || !app.services.iter().any(Service::is_served_by_edges) {
        return "";
    }
    "\n# As before, every request reaches the app. Without this, edges cache what its headers allow.\n\
     [[host]]\ncache = [{ match = { path = \"/**\" }, off = true }]\n"
}

fn routes(app: &App) -> String {
    let mut text = String::new();
    for (at, (pattern, service)) in app.routes.iter().enumerate() {
        text += if at == 0 { "\n[[host]]\n" } else { "" };
        let _ = write!(
            text,
            "\n[[host.route]]\nmatch = {{ path = {} }}\nto = {}\n",
            quoted(pattern),
            quoted(service)
        );
    }
    text
}

/// The lines of `[regions]`: those in which an app runs, then the platform's others as comments.
#[must_use]
pub fn regions(known: &[RegionName], chosen: &[RegionName], scale: (u32, u32)) -> String {
    let numbers = numbers(scale);
    let others = known.iter().filter(|region| !chosen.contains(region));
    let mut text = String::new();
    for (at, region) in chosen.iter().enumerate() {
        let hint = if at == 0 { "    # instances of each service" } else { "" };
        let _ = writeln!(text, "{region} = {{ {numbers} }}{hint}");
    }
    others.for_each(|region| {
        let _ = writeln!(text, "# {region} = {{ {numbers} }}");
    });
    text
}

fn numbers((min, max): (u32, u32)) -> String {
    if min == max { format!("min = {min}") } else { format!("min = {min}, max = {max}") }
}

/// The numbers of instances that all services have, or one of each.
fn common_scale(services: &[Service]) -> (u32, u32) {
    let first = services.first().map_or((1, 1), scale_of);
    if services.iter().all(|service| scale_of(service) == first) { first } else { (1, 1) }
}

fn scale_of(service: &Service) -> (u32, u32) {
    let (min, max) = service.scale.unwrap_or((1, 1));
    // Nothing wakes a service that listens nowhere.
    let least = u32::from(!service.listens);
    let min = min.clamp(least, atoll_model::app::INSTANCES_MAX);
    (min, max.clamp(min.max(1), atoll_model::app::INSTANCES_MAX))
}

fn of_service(service: &Service, app: &App, options: &Options<'_>, common: (u32, u32)) -> String {
    let table = format!("service.{}", service.name);
    let mut text = format!("\n[{table}]\n");
    for remark in &service.remarks {
        text += &comment(&format!("TODO: {} (line {}).", remark.text, remark.line % FILE_LINES));
    }
    text += &container::keys(service, options);
    if !service.run.is_empty() {
        let _ = writeln!(text, "run = {}", list(&service.run));
    }
    if service.container.is_none() {
        let usual: Vec<String> = crate::PROGRAM_FILES.iter().map(|entry| (*entry).to_owned()).collect();
        let _ = writeln!(
            text,
            "files = {}",
            list(if service.files.is_empty() { &usual } else { &service.files })
        );
    }
    if !service.release_command.is_empty() {
        let _ = writeln!(text, "release_command = {}", list(&service.release_command));
    }
    for (key, names) in [("release_after", &service.release_after), ("depends_on", &service.depends_on)] {
        if !names.is_empty() {
            let _ = writeln!(text, "{key} = {}", list(names));
        }
    }
    let port = service.port.as_ref().filter(|_| service.container.is_some());
    match (service.listens, port) {
        (false, _) if service.schedule.is_some() => {}
        (false, _) => text += "port = false\n",
        (true, Some(port)) => text += &format!("port = {port}\n"),
        (true, None) => {}
    }
    if !service.further_ports.is_empty() {
        let ports: Vec<String> = service.further_ports.iter().map(further_port).collect();
        let _ = writeln!(text, "ports = {{ {} }}", ports.join(", "));
    }
    if service.protocol != Protocol::Http {
        let _ = writeln!(text, "protocol = \"{}\"", protocol_name(service.protocol));
    }
    if let Some(schedule) = service.schedule {
        let _ = writeln!(text, "schedule = \"{schedule}\"");
    }
    if service.is_served_by_edges() {
        text += if service.primary { "public = true\nprimary = true\n" } else { "public = true\n" };
    }
    if service.is_sentinel {
        text += "labels = { role = \"sentinel\" }\n";
    }
    if !service.calls.is_empty() {
        let _ = writeln!(text, "calls = {}", list(&service.calls));
    }
    if !service.restart.is_always() {
        let _ = writeln!(text, "restart = \"{}\"", service.restart.as_str());
    }
    if let Some(ms) = service.stop_timeout_ms {
        let _ = writeln!(text, "stop_timeout = \"{}\"", duration::text(ms.min(3_600_000)));
    }
    if let Some(strategy) = service.strategy {
        let _ = writeln!(text, "release = {{ strategy = \"{strategy}\" }}");
    }
    if !service.before_backup.is_empty() && service.volumes.iter().any(|volume| volume.owner.is_none()) {
        let _ = writeln!(text, "backup = {{ before = {} }}", list(&service.before_backup));
    }
    text += &instances(service, app, options.regions, common);
    if !service.env.is_empty() {
        let _ = write!(text, "\n[{table}.env]\n");
        service.env.iter().for_each(|variable| text += &setting(variable));
    }
    for volume in &service.volumes {
        let owner = app.services.iter().find(|other| volume.owner.as_ref() == Some(&other.name));
        let original = owner.and_then(|owner| owner.volumes.iter().find(|own| own.source == volume.source));
        let _ = write!(text, "\n[[{table}.volume]]\nname = {}\n", quoted(&original.unwrap_or(volume).name));
        if let Some(owner) = &volume.owner {
            let _ = writeln!(
                text,
                "from = {}{}",
                quoted(owner),
                if volume.is_read_only { "\nread_only = true" } else { "" }
            );
        }
        if !volume.path.is_empty() {
            let _ = writeln!(text, "path = {}", quoted(&volume.path));
        }
    }
    text += &container::mounts(service, &table, options);
    service.checks.iter().for_each(|check| text += &of_check(check, &table));
    text
}

const fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Http => "http",
        Protocol::Http2 => "http2",
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    }
}

fn further_port(port: &FurtherPort) -> String {
    match (port.number, protocol_name(port.protocol)) {
        (number, "tcp") => format!("tcp-{number} = {number}"),
        (number, name) => format!("{name}-{number} = {{ port = {number}, protocol = \"{name}\" }}"),
    }
}

/// How many instances run, how much each gets, and what it may use.
fn instances(service: &Service, app: &App, known: &[RegionName], common: (u32, u32)) -> String {
    let mut text = String::new();
    let (min, max) = scale_of(service);
    let own = app.chosen_regions.iter().filter(|_| (min, max) != common);
    let mut of: Vec<String> = own.map(|region| format!("{region} = {{ {} }}", numbers((min, max)))).collect();
    if service.has_one_region {
        // Whoever turns on another region in `[regions]` must not get a second, empty database there.
        let others = known.iter().filter(|region| !app.chosen_regions.contains(region));
        of.extend(others.map(|region| format!("{region} = {{ min = 0, max = 0 }}")));
    }
    if !of.is_empty() {
        let _ = writeln!(text, "regions = {{ {} }}", of.join(", "));
    }
    if let Some(after_ms) = service.sleep_after_ms.filter(|_| min == 0) {
        let (least, most) = (*Scaling::SLEEP_AFTER_MS.start(), *Scaling::SLEEP_AFTER_MS.end());
        let _ = writeln!(text, "sleep = {{ after = \"{}\" }}", duration::text(after_ms.clamp(least, most)));
    }
    if let Some(percent) = service.cpu_percent {
        let _ = writeln!(text, "scale = {{ cpu = \"{}%\" }}", percent.clamp(1, 100));
    }
    let resources = service.limits.as_ref().map(|limits| limits.resources).unwrap_or_default();
    let size =
        |key: &str, bytes: Option<u64>| bytes.map(|bytes| format!("{key} = \"{}\"", amount::size(bytes)));
    let all = [
        resources.cpu_millis.map(|millis| format!("cpu = {}", amount::decimal(millis))),
        size("memory", resources.memory_bytes),
        resources.processes.map(|count| format!("processes = {count}")),
        size("shm", service.settings.shm_bytes),
        size("disk", service.settings.disk_bytes),
    ];
    let all: Vec<String> = all.into_iter().flatten().collect();
    if !all.is_empty() {
        let _ = writeln!(text, "resources = {{ {} }}", all.join(", "));
    }
    if let Some(concurrency) = service.concurrency {
        let number = |key: &str, number: Option<u32>| {
            number.map(|number| format!("{key} = {}", number.clamp(1, Concurrency::MAX)))
        };
        let hard = concurrency.hard;
        // A soft limit above the hard one has no effect, and is refused.
        let soft = concurrency.soft.filter(|soft| hard.is_none_or(|hard| *soft <= hard));
        let queue = (concurrency.queues && hard.is_some()).then(|| QUEUE.to_owned());
        let numbers: Vec<String> =
            [number("soft", soft), number("hard", hard), queue].into_iter().flatten().collect();
        if !numbers.is_empty() {
            let _ = writeln!(text, "concurrency = {{ {} }}", numbers.join(", "));
        }
    }
    text
}

fn of_check(check: &Check, table: &str) -> String {
    let mut text = format!("\n[[{table}.check]]\n");
    match &check.probe {
        Probe::Http(path) => {
            let _ = write!(text, "kind = \"http\"\npath = {}\n", quoted(path));
        }
        Probe::Tcp => text += "kind = \"tcp\"\n",
        Probe::Exec(run) => {
            let _ = write!(text, "kind = \"exec\"\nrun = {}\n", list(run));
        }
    }
    let mut time = |key: &str, ms: Option<u64>, range: RangeInclusive<u64>| {
        if let Some(ms) = ms {
            let ms = ms.clamp(*range.start(), *range.end());
            let _ = writeln!(text, "{key} = \"{}\"", duration::text(ms));
        }
    };
    time("every", check.every_ms, atoll_model::Check::EVERY_MS);
    time("timeout", check.timeout_ms, atoll_model::Check::TIMEOUT_MS);
    time("grace", check.grace_ms, atoll_model::Check::GRACE_MS);
    let times = atoll_model::Check::TIMES;
    for (key, number) in [("up", check.up), ("down", check.down)] {
        if let Some(number) = number {
            let _ = writeln!(text, "{key} = {}", number.clamp(*times.start(), *times.end()));
        }
    }
    text
}

fn setting(variable: &Variable) -> String {
    let name = if variable.name.contains('.') { quoted(&variable.name) } else { variable.name.clone() };
    match &variable.value {
        Setting::Text(value) => {
            format!("{name} = {}\n", quoted(&atoll_model::VariableTemplate::literal(value).to_string()))
        }
        Setting::Secret(secret) => {
            format!("{name} = {{ secret = {} }}\n", quoted(secret.as_deref().unwrap_or_default()))
        }
        Setting::SecretFile(secret) => format!("{name} = {{ secret = {}, as = \"file\" }}\n", quoted(secret)),
        Setting::SecretMount(secret) => {
            format!("{name} = {{ secret = {}, as = \"mount\" }}\n", quoted(secret))
        }
        Setting::Template(value) => format!("{name} = {}\n", quoted(value)),
        Setting::Unset(from) => {
            let from: String = from.chars().take(FROM_CHARS_MAX).collect();
            comment(&format!("{name} = \"…\"    # {from}"))
        }
    }
}

/// What was left behind, at the end of the file.
fn left_behind(file: &str, notes: &[Note]) -> String {
    let notes: Vec<&Note> = notes.iter().filter(|note| !note.to_do).collect();
    if notes.is_empty() {
        return String::new();
    }
    let mut text = format!("\n{}", comment(&format!("What {file} has besides:")));
    for note in notes {
        text += &comment(&format!("- {}: {} ({})", note.keys(), note.what, lines_of(note)));
    }
    text
}

fn lines_of(note: &Note) -> String {
    let lines = note.lines();
    if !note.begins_in_source() {
        return lines;
    }
    format!("{} {lines}", if lines.contains(',') { "lines" } else { "line" })
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn list(items: &[String]) -> String {
    format!("[{}]", items.iter().map(|item| quoted(item)).collect::<Vec<_>>().join(", "))
}

/// Wraps a text into lines of comments. Characters that control an editor or a terminal are escaped.
fn comment(text: &str) -> String {
    let mut lines = vec![String::new()];
    for word in text.split([' ', '\n']) {
        let word: String = word.chars().flat_map(harmless).collect();
        let line = lines.last().map_or(0, |line| line.chars().count());
        if line > 0 && line + 1 + word.chars().count() > COLUMNS {
            lines.push(String::new());
        }
        if let Some(line) = lines.last_mut() {
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(&word);
        }
    }
    let indent = if text.starts_with("- ") { "  " } else { "" };
    let line = |(at, line): (usize, &String)| format!("# {}{line}\n", if at == 0 { "" } else { indent });
    lines.iter().enumerate().map(line).collect()
}

fn harmless(c: char) -> Vec<char> {
    let directs = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if c.is_control() || directs || c == '\u{feff}' { c.escape_unicode().collect() } else { vec![c] }
}
