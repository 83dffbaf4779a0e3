//! Rust: the binary of a package, or the first one of a workspace.

use crate::folder::Folder;
use crate::port;
use crate::program::{Database, Program, built_program, quoted};
use crate::version::Releases;
use atoll_model::runtime::Runtime;
use toml::{Table, Value};

const RELEASES: Releases = Releases::of(Runtime::RUST);
const DRIVERS: &[(Database, &[&str])] = &[
    (Database::Postgres, &["postgres\"", "postgres ="]),
    (Database::Mysql, &["mysql\"", "mysql ="]),
    (Database::Redis, &["redis ="]),
];

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let cargo = folder.read_toml("Cargo.toml")?;
    let (package, name) = [folder.clone()].into_iter().chain(members(folder, &cargo)).find_map(|member| {
        let name = binary(&member)?;
        Some((member, name))
    })?;
    let locked = if folder.uploads("Cargo.lock") { " --locked" } else { "" };
    let workspace = if package.path() == folder.path() { "" } else { " --workspace" };
    let mut program = Program::new("Rust")
        .run(&[&built_program(&name)])
        // Dependencies stay compiled in the app's cache. Cargo tells by their times that the app's own files are new.
        .build_step("export CARGO_TARGET_DIR=\"$HOME/.cache/cargo-target\"")
        .build_step("find . -type f -exec touch {} +")
        .build_step(&format!("cargo build --release{locked}{workspace} --bin {}", quoted(&name)))
        .build_step(&format!("install -D -t bin \"$CARGO_TARGET_DIR\"/release/{}", quoted(&name)));
    program.port = package.read("src/main.rs").as_deref().and_then(port::of_source);
    let least = cargo.get("package").and_then(|package| package.get("rust-version")?.as_str());
    let channel = toolchain_channel(folder);
    let release = channel.clone().filter(|channel| channel.starts_with("1."));
    if let Some(channel) = channel.filter(|channel| release.is_none() && channel != "stable") {
        program = program
            .note(format!("warning: the toolchain `{channel}` is not provided: a stable one builds the app"));
    }
    let version = RELEASES.named([release, least.map(|least| format!(">={least}"))]);
    let text = package.read("Cargo.toml").unwrap_or_default();
    if program.port.is_none()
        && text.lines().any(|line| line.starts_with("rocket =") || line.starts_with("rocket."))
    {
        // Rocket does not read `$PORT`, and this overrides its own file.
        program.port = Some(8000);
        program = program.variable("ROCKET_PORT", "8000");
    }
    let program = program.drivers(DRIVERS, |sign| text.contains(sign));
    Some(program.runtime("rust", &version.required, format!("rust:{}", version.tag)))
}

fn toolchain_channel(folder: &Folder<'_>) -> Option<String> {
    let text = folder.read(folder.first(&["rust-toolchain", "rust-toolchain.toml"])?)?;
    match text.parse::<Table>() {
        Ok(table) => Some(table.get("toolchain")?.get("channel")?.as_str()?.to_owned()),
        Err(_) => Some(text.trim().to_owned()),
    }
}

fn members<'r>(folder: &Folder<'r>, cargo: &Table) -> Vec<Folder<'r>> {
    let listed = cargo.get("workspace").and_then(|workspace| workspace.get("members")?.as_array());
    let folders = |member: &str| match member.strip_suffix("/*").map(|above| folder.below(above)) {
        Some(above) => above.names().iter().map(|name| above.below(name)).collect(),
        None => vec![folder.below(member)],
    };
    listed.into_iter().flatten().filter_map(Value::as_str).flat_map(folders).collect()
}

/// The name of a package's program, if it has one.
fn binary(folder: &Folder<'_>) -> Option<String> {
    let cargo = folder.read_toml("Cargo.toml")?;
    let package = cargo.get("package")?;
    let named = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let listed = cargo.get("bin").and_then(|all| all.get(0)).and_then(|first| first.get("name"));
    let is_library = folder.has("src/lib.rs") && !folder.has("src/main.rs");
    named(package.get("default-run"))
        .or_else(|| named(listed))
        .or_else(|| named(package.get("name")).filter(|_| !is_library))
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let shop = (
            "Cargo.toml",
            "[package]\nname = \"shop\"\nrust-version = \"1.80\"\n[dependencies]\ntokio-postgres = \"1\"",
        );
        let workspace = [
            ("Cargo.toml", "[workspace]\nmembers = [\"crates/*\"]"),
            ("crates/a/Cargo.toml", "[package]\nname = \"a\""),
            ("crates/a/src/lib.rs", ""),
            ("crates/b/Cargo.toml", "[package]\nname = \"b\"\n[[bin]]\nname = \"server\""),
        ];
        check(&[
            (&[shop, ("rust-toolchain.toml", "[toolchain]\nchannel = '1.85.1'")], &["rust = \"1.85\""]),
            (&[shop, ("rust-toolchain", "nightly-2025-01-01")], &["is not provided", "\">=1.80\""]),
            (
                &[shop, ("Cargo.lock", "")],
                &["[\"./bin/shop\"]", "--locked --bin shop", "\">=1.80\"", "Postgres"],
            ),
            (
                &[("Cargo.toml", "[package]\nname = 'a'\n[dependencies]\nrocket = '0.5'")],
                &["port = 8000", "ROCKET_PORT"],
            ),
            (&workspace, &["--release --workspace --bin server", "TARGET_DIR\"/release/server"]),
        ]);
    }
}
