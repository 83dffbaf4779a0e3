//! `atoll convert`

use super::deploy::parse_manifest;
use crate::args::{ConvertArgs, Global};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Format};
use atoll_manifest::{MANIFEST_BYTES_MAX, VERSION};
use atoll_model::{Protocol, ServiceName, ServiceSpec};
use atoll_os::text;
use serde_json::json;

pub(super) fn run(args: &ConvertArgs, global: &Global) -> Outcome {
    let old = parse_manifest(&args.file)?;
    let mut changes = Vec::new();
    if old.version < VERSION {
        let text = text::read_file(&args.file, MANIFEST_BYTES_MAX as u64)
            .map_err(|error| failure::io(format!("cannot read {}", old.file), &error))?;
        let unchanged = || {
            Failure::usage(format!("{} was not changed", old.file))
                .fix(format!("write `manifest = {VERSION}` there"))
        };
        let text = with_newest_version(text).ok_or_else(unchanged)?;
        let new = atoll_manifest::parse(&text, &old.file, &old.folder).map_err(|_| unchanged())?;
        super::add::replace(&args.file, &text)
            .map_err(|error| failure::io(format!("cannot write {}", old.file), &error))?;
        let services = new.services.iter();
        changes =
            services.flat_map(|(name, spec)| consequences(name, old.services.get(name), spec)).collect();
        let may_opt_out =
            new.services.iter().any(|(name, spec)| gains_identity(old.services.get(name), spec));
        changes.extend(new.builds.keys().map(|name| format!("{name}: its build gets a committed .env")));
        let is_proxied = |spec: &ServiceSpec| spec.public && spec.site.is_none();
        changes.extend(new.services.values().any(is_proxied).then(|| {
            "the deploy purges the app's cache. Edges then store no responses without `Cache-Control` or `Expires`, nor with \
             a bare `max-age` for a request with a cookie, unless a rule has `heuristic = true`"
                .to_owned()
        }));
        let sites = new.sites.keys().filter(|name| !new.builds.contains_key(*name));
        changes.extend(sites.map(|name| {
            format!("{name}: files that git ignores are not published, unless its folder is generated")
        }));
        out::note(&format!("converted {} to `manifest = {VERSION}`", old.file));
        changes.iter().for_each(|change| out::note(&format!("  {change}")));
        let opt_out = if may_opt_out { "; `network_identity = false` keeps a service as it is" } else { "" };
        out::note(&format!("then run `atoll deploy`{opt_out}"));
    } else {
        out::note(&format!("{} has `manifest = {VERSION}` already", old.file));
    }
    if global.output == Format::Json {
        out::json(&json!({ "file": old.file, "from": old.version, "to": VERSION, "changes": changes }));
    }
    Ok(())
}

fn gains_identity(old: Option<&ServiceSpec>, spec: &ServiceSpec) -> bool {
    spec.network_identity && old.is_none_or(|old| !old.network_identity)
}

fn consequences(name: &ServiceName, old: Option<&ServiceSpec>, spec: &ServiceSpec) -> Vec<String> {
    let of_identity = [
        (
            spec.protocol.accepts_connections(),
            "callers no longer come from 127.0.0.1, so its rules and passwords must admit them",
        ),
        (
            spec.protocol.accepts_connections(),
            "within its instances, its own name leads to the instance's address: to call itself by name, it must listen on 0.0.0.0",
        ),
        (
            spec.public,
            "it must trust X-Forwarded-* from 198.18.0.3; gunicorn and uvicorn do, unless you have set their list",
        ),
        (
            !spec.volumes.is_empty(),
            "its hostname becomes its name; if its data is kept under the present one, set `hostname` to that, which `atoll exec SERVICE -- hostname` prints",
        ),
        (
            spec.is_database() && !spec.scrub_command.is_empty(),
            "unless it is a known database, its `scrub_command` now runs on its volumes before it starts, and no longer as its client",
        ),
        (
            spec.schedule.is_none() && (spec.fixed_port().is_some() || spec.protocol == Protocol::None),
            "the app's services can reach the ports that it opens beyond loopback",
        ),
    ];
    let drain = (
        spec.protocol.accepts_connections() && old.is_some_and(|old| old.drain_ms != spec.drain_ms),
        "a deploy waits only 5 s for its open requests, since all clients wait meanwhile: set `drain` if they need longer",
    );
    let all = of_identity.into_iter().filter(|_| gains_identity(old, spec)).chain([drain]);
    all.filter(|(applies, _)| *applies).map(|(_, text)| format!("{name}: {text}")).collect()
}

/// Changes nothing but the number.
fn with_newest_version(mut text: String) -> Option<String> {
    let span = toml_edit::Document::parse(text.as_str()).ok()?.get("manifest")?.span()?;
    text.replace_range(span, &VERSION.to_string());
    Some(text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_version_changes() {
        let text =
            |version| format!("# manifest = 1\r\n'manifest'  ={version} # é\r\n[env]\r\nmanifest = '1'");
        assert_eq!(super::with_newest_version(text(1)), Some(text(2)));
    }
}
