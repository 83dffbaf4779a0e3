//! Builds the stand-ins for official images that `tests/images` describes, once.

use super::Engine;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each folder of `tests/images`, with its tags.
const IMAGES: [(&str, &str); 4] =
    [("postgres", "17"), ("redis", "8"), ("nginx", "latest"), ("python", "3.13-slim")];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

fn cache() -> PathBuf {
    let output = Command::new(repository().join("tests/tools")).arg("--cache").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    Path::new(String::from_utf8_lossy(&output.stdout).trim_end()).join("images")
}

/// The files of a registry with the images.
pub(super) fn storage() -> PathBuf {
    cache().join("registry")
}

/// Builds the images with this engine, and pushes them to its registry, unless they are there.
pub(super) fn provide(engine: &Engine) {
    let (sources, cache) = (repository().join("tests/images"), cache());
    fs::create_dir_all(&cache).unwrap();
    let lock = File::create(cache.join("lock")).unwrap();
    lock.lock().unwrap();
    let files = IMAGES
        .iter()
        .flat_map(|(name, _)| ["Dockerfile", "entrypoint"].map(|file| sources.join(name).join(file)));
    let recipe: String = files.filter_map(|file| fs::read_to_string(file).ok()).collect();
    let stamp = cache.join("built-from");
    if fs::read_to_string(&stamp).is_ok_and(|built| built == recipe) {
        return;
    }
    let base = cache.join("debian.tar");
    if !base.exists() {
        bootstrap(&engine.path("debian"), &base);
    }
    let path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    engine.run(&["import", "--change", path, base.to_str().unwrap(), "localhost/debian"]);
    for (name, tag) in IMAGES {
        let (reference, folder) = (format!("{}/library/{name}:{tag}", engine.registry()), sources.join(name));
        engine.run(&[
            "build",
            "--format",
            "docker",
            "--network",
            "host",
            "-t",
            &reference,
            folder.to_str().unwrap(),
        ]);
        engine.run(&["push", "--format", "v2s2", &reference]);
    }
    // Hosts have to pull them.
    engine.run(&["rmi", "-af"]);
    fs::write(stamp, recipe).unwrap();
}

fn bootstrap(folder: &Path, archive: &Path) {
    let script = r#"root=$(tests/debian-root bookworm)
        cp -a "$root" "$1"
        printf '#!/bin/sh\nexit 101\n' >"$1/usr/sbin/policy-rc.d" && chmod +x "$1/usr/sbin/policy-rc.d"
        rm -rf "$1"/var/cache/apt/* "$1"/var/lib/apt/lists/* "$1"/usr/share/locale/* "$1"/usr/share/doc/*
        echo 'APT::Keep-Downloaded-Packages "false"; Dir::Cache::pkgcache ""; Dir::Cache::srcpkgcache "";' >"$1/etc/apt/apt.conf.d/no-cache"
        echo 'Acquire::Languages "none";' >"$1/etc/apt/apt.conf.d/no-languages"
        printf '%s\n' force-unsafe-io 'path-exclude /usr/share/locale/*' >"$1/etc/dpkg/dpkg.cfg.d/quick"
        tar -C "$1" --exclude './dev/*' -cf "$2.new" . && mv "$2.new" "$2""#;
    let output = Command::new("sh")
        .current_dir(repository())
        .args(["-ec", script, "sh"])
        .arg(folder)
        .arg(archive)
        .output()
        .unwrap();
    assert!(output.status.success(), "debootstrap: {output:?}");
}
