//! Parses `image` and `build`, `[service.NAME.resources]` and `[[service.NAME.volume]]`.

use super::build::APP_FOLDER;
use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::SharedVolume;
use atoll_model::image::{Image, Resources, Volume};
use atoll_model::names::{SecretName, ServiceName, VolumeName};
use atoll_model::size::parse_size;
use std::ops::Range;
use toml::de::DeValue;

const IMAGE_KEYS: &[&str] = &["name", "user", "password"];

/// Whether the service runs in a container.
pub(super) fn is_container(service: &Section<'_, '_>) -> bool {
    service.get("image").is_some() || super::build::makes_image(service)
}

/// Reads the container image of a service, if it has one. With `build`, a deploy makes it.
pub(super) fn read(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Image> {
    let port = read_port(service, problems);
    if service.get("build").is_some() {
        if let Some(at) = service.span_of("image") {
            problems.add(at, &service.path_of("image"), "`build` makes what runs: leave one of them out");
        }
        return is_container(service).then(|| Image { port, ..Image::default() });
    }
    let value = service.get("image")?;
    if !value.get_ref().is_table() {
        let (reference, at) = service.string("image", problems)?;
        check_reference(&reference, at, &service.path_of("image"), problems);
        return Some(Image { reference: Image::qualified(&reference), port, ..Image::default() });
    }
    let table = service.table("image", problems)?;
    table.check_keys(IMAGE_KEYS, problems);
    if table.get("name").is_none() {
        let what = "`name` is missing: the image, such as \"ghcr.io/acme/web:v3\"";
        problems.add(table.span(), &table.path_of("name"), what);
    }
    let (reference, at) = table.string("name", problems)?;
    check_reference(&reference, at, &table.path_of("name"), problems);
    let user = table.string("user", problems).map(|(user, _)| user).unwrap_or_default();
    let password = read_password(&table, problems);
    if user.is_empty() != password.is_none() && problems.is_empty() {
        let what = "a registry asks for both: `user = \"ci\", password = { secret = \"registry-password\" }`";
        problems.add(table.span(), table.path(), what);
    }
    Some(Image { reference: Image::qualified(&reference), user, password, port })
}

fn check_reference(reference: &str, at: Range<usize>, path: &str, problems: &mut Problems<'_>) {
    if let Some(what) = Image::reference_fault(reference) {
        problems.add(at, path, what);
    }
}

fn read_password(image: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<SecretName> {
    let value = image.get("password")?;
    if !value.get_ref().is_table() {
        let what = "a password does not belong into a file: `atoll secrets set` keeps it, and `{ secret = \"NAME\" }` names it";
        problems.add(value.span(), &image.path_of("password"), what);
        return None;
    }
    let table = image.table("password", problems)?;
    table.check_keys(&["secret"], problems);
    let (text, at) = table.string("secret", problems)?;
    text.parse()
        .map_err(|error: atoll_model::NameError| {
            problems.add(at, &table.path_of("secret"), error.to_string())
        })
        .ok()
}

/// The port on which the program listens, if it is a fixed one. Port 1 is the sidecar's in an isolated network.
pub(super) fn read_port(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<u16> {
    match service.get("port").map(|value| value.get_ref()) {
        None | Some(DeValue::Boolean(_)) => None,
        Some(_) => {
            let (port, _) = service.integer(
                "port",
                if is_container(service) { 1 } else { 2 },
                u32::from(u16::MAX),
                problems,
            )?;
            u16::try_from(port).ok()
        }
    }
}

/// Reads what an instance may use of its host.
pub(super) fn read_resources(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Resources {
    let Some(table) = service.table("resources", problems) else { return Resources::default() };
    table.check_keys(keys::service::RESOURCES.names, problems);
    let memory = table.string("memory", problems).and_then(|(text, at)| {
        parse_size(&text).map_err(|what| problems.add(at, &table.path_of("memory"), what)).ok()
    });
    let (least, most) = (*Resources::PROCESSES.start(), *Resources::PROCESSES.end());
    let resources = Resources {
        cpu_millis: read_cpu(&table, problems),
        memory_bytes: memory,
        processes: table.integer("processes", least, most, problems).map(|(count, _)| count),
    };
    if problems.is_empty() {
        for (field, what) in resources.faults() {
            let key = field.split('_').next().unwrap_or(field);
            problems.add(table.span_of(key).unwrap_or_else(|| table.span()), &table.path_of(key), what);
        }
    }
    resources
}

/// Reads a number of processors, such as 2 or 0.5, in thousandths.
fn read_cpu(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<u32> {
    let value = table.get("cpu")?;
    let text = match value.get_ref() {
        DeValue::Integer(number) if number.radix() == 10 => number.as_str().to_owned(),
        DeValue::Float(number) => number.as_str().to_owned(),
        other => {
            table.wrong_type("cpu", value.span(), "a number of processors, such as 0.5", other, problems);
            return None;
        }
    };
    let (whole, part) = text.split_once('.').unwrap_or((&text, ""));
    let thousandths = format!("{part:0<3}");
    let read = whole.parse::<u32>().ok().zip(thousandths.parse::<u32>().ok().filter(|_| part.len() <= 3));
    let millis = read.and_then(|(whole, part)| whole.checked_mul(1_000)?.checked_add(part));
    if millis.is_none() {
        let what = "expected a number of processors with three decimal places at most, such as 0.5";
        problems.add(value.span(), &table.path_of("cpu"), what);
    }
    millis
}

/// Reads the folders that outlive an instance. Returns all that the service mounts, and those of them that have `from`.
pub(super) fn read_volumes(
    service: &Section<'_, '_>,
    problems: &mut Problems<'_>,
) -> (Vec<Volume>, Vec<SharedVolume>) {
    let tables = service.tables("volume", problems);
    if tables.len() > Volume::COUNT_MAX {
        let what = format!("a service has at most {} volumes", Volume::COUNT_MAX);
        problems.add(service.span(), &service.path_of("volume"), what);
        return Default::default();
    }
    let (mut volumes, mut shared) = (Vec::<Volume>::new(), Vec::new());
    for table in &tables {
        table.check_keys(keys::service::VOLUME.names, problems);
        if table.get("name").is_none() {
            problems.add(table.span(), &table.path_of("name"), "`name` is missing, such as \"data\"");
        }
        let Some((text, at)) = table.string("name", problems) else { continue };
        let name = match text.parse::<VolumeName>() {
            Ok(name) => name,
            Err(error) => {
                problems.add(at, &table.path_of("name"), error.to_string());
                continue;
            }
        };
        if volumes.iter().any(|volume| volume.name == name) {
            problems.add(at, &table.path_of("name"), format!("there are two volumes `{name}`"));
            continue;
        }
        let path = table.string("path", problems).map(|(path, at)| {
            let path = match path.strip_prefix("./").unwrap_or(&path).trim_end_matches('/') {
                _ if path.starts_with('/') => path,
                relative if super::build::has_base_image(service) => format!("{APP_FOLDER}/{relative}"),
                relative => relative.to_owned(),
            };
            if let Some(what) = Volume::path_fault_for(&path, is_container(service)) {
                problems.add(at, &table.path_of("path"), what);
            }
            path
        });
        let size_bytes = table.string("size", problems).and_then(|(text, at)| {
            let size = parse_size(&text).map_err(|what| what.to_string());
            let size = size
                .and_then(|bytes| Volume::size_fault(bytes).map_or(Ok(bytes), |what| Err(what.to_owned())));
            size.map_err(|what| problems.add(at, &table.path_of("size"), what)).ok()
        });
        let volume = Volume { path, size_bytes, ..Volume::named(name) };
        shared.extend(read_shared(table, &volume, problems));
        volumes.push(volume);
    }
    (volumes, shared)
}

fn read_shared(
    table: &Section<'_, '_>,
    volume: &Volume,
    problems: &mut Problems<'_>,
) -> Option<SharedVolume> {
    let (from, read_only) =
        (table.string("from", problems), table.boolean("read_only", problems).unwrap_or_default());
    let (key, why) = match from {
        Some(_) => ("size", "the volume's owner sets its size"),
        None => ("read_only", "it needs `from`: nothing else could write the volume"),
    };
    if let Some(at) = table.span_of(key) {
        problems.add(at, &table.path_of(key), why);
    }
    let (text, at) = from?;
    let from = text
        .parse::<ServiceName>()
        .map_err(|error| problems.add(at, &table.path_of("from"), error.to_string()));
    Some(SharedVolume {
        from: from.ok()?,
        name: volume.name.clone(),
        path: volume.path.clone(),
        read_only,
        concurrent_writes: false,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use crate::parse;
    use atoll_model::ServiceSpec;
    use std::path::Path;

    fn service(keys: &str) -> Result<ServiceSpec, String> {
        let text =
            format!("manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.web]\n{keys}\n");
        match parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => Ok(manifest.services.into_values().next().unwrap()),
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        }
    }

    #[test]
    fn images_are_read() {
        let spec = service("image = \"ghcr.io/acme/web:v3\"\nport = 80").unwrap();
        assert_eq!((spec.run.len(), spec.working_dir.as_str()), (0, ""));
        assert_eq!(spec.image.unwrap().port, Some(80));
        let signed =
            "image = { name = \"ghcr.io/acme/web\", user = \"ci\", password = { secret = \"registry\" } }";
        assert_eq!(service(signed).unwrap().image.unwrap().password.unwrap().as_str(), "registry");
        assert_eq!(service("build = \".\"").unwrap().image.unwrap().reference, "");
        for (keys, error) in [
            ("image = \"a b\"", "names no image"),
            (
                "image = { name = \"a.b/c\", user = \"ci\", password = \"hunter2\" }",
                "does not belong into a file",
            ),
            ("image = { name = \"a.b/c\", user = \"ci\" }", "asks for both"),
            ("image = \"a.b/c\"\nbuild = \".\"", "leave one of them out"),
            ("image = \"a.b/c\"\nfiles = [\"x\"]", "are in its image"),
            ("run = [\"./web\"]\nport = 65536", "65535"),
        ] {
            let found = service(keys).unwrap_err();
            assert!(found.contains(error), "{keys}\n{found}");
        }
    }

    #[test]
    fn resources_and_volumes_are_read() {
        let run = "run = [\"./web\", \"$VOLUME_DATA\"]\n[[service.web.volume]]\nname = \"data\"\n";
        let spec = service(&format!(
            "image = \"a.b/c\"\n{run}[service.web.resources]\ncpu = 1.5\nmemory = \"512MiB\"\nprocesses = 200"
        ));
        let spec = spec.unwrap();
        assert_eq!((spec.resources.cpu_millis, spec.resources.memory_bytes), (Some(1_500), Some(512 << 20)));
        assert_eq!(spec.volumes.len(), 1);
        for (keys, error) in [
            ("image = \"a.b/c\"\n[service.web.resources]\ncpu = \"2\"", "a number of processors"),
            ("image = \"a.b/c\"\n[service.web.resources]\ncpu = 0.0001", "three decimal places"),
            ("image = \"a.b/c\"\n[service.web.resources]\nmemory = \"1KiB\"", "expected 4 MiB to 64 TiB"),
            ("[[service.web.volume]]\nname = 'a'\nfrom = 'b'\nsize = '1GiB'", "owner sets its size"),
            ("[[service.web.volume]]\nname = 'a'\nread_only = true", "needs `from`"),
            ("[[service.web.volume]]\nname = 'a'\nfrom = 'b'\nread_only = true", "only a container"),
            (
                "[[service.web.volume]]\nname = 'a'\nfrom = 'b'\n[[service.web.volume]]\nname = 'c'",
                "same `from`",
            ),
            ("[[service.web.volume]]\nname = \"a\"\nsize = \"1KiB\"", "at least 1 MiB"),
            ("[[service.web.volume]]\nname = \"a\"\npath = \"/a\"", "a folder among the app's files"),
            (
                "volume = [{ name = 'a', path = 'b/c/' }, { name = 'b', path = './b' }]",
                "`a` is within another volume",
            ),
            ("[[service.web.volume]]\nname = \"a\"\n[[service.web.volume]]\nname = \"a\"", "two volumes `a`"),
        ] {
            let found = service(&format!("run = [\"./web\"]\n{keys}")).unwrap_err();
            assert!(found.contains(error), "{keys}\n{found}");
        }
    }
}
