//! `atoll received`: control's git runs it when somebody pushes. It deploys the pushed files. What it writes is shown to them.

use crate::args::{DeployArgs, Global};
use crate::commands::{deploy, scaffold};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_api_types::deploys::DeploySource;
use atoll_manifest::{Build, Manifest};
use atoll_model::names::NAME_BYTES_MAX;
use data_encoding::HEXLOWER;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

/// Branches that deploy the app. Others deploy a preview of it.
const MAIN: [&str; 2] = ["main", "master"];
/// How long the preview of a branch exists after its last push.
const PREVIEW_TTL: &str = "7d";
const HASH_CHARS: usize = 6;
/// Maximum files of a push, and their size.
const FILES_MAX: u64 = 200_000;
const BYTES_MAX: u64 = 4 << 30;
const HEADS: &str = "refs/heads/";

/// A branch and its new commit.
struct PushedRef {
    branch: String,
    commit: String,
}

pub(super) async fn run(global: &Global) -> Outcome {
    let mut lines = String::new();
    std::io::stdin()
        .read_to_string(&mut lines)
        .map_err(|error| failure::io("cannot read what was pushed", &error))?;
    let app = std::env::var("ATOLL_PUSHED_APP").unwrap_or_default();
    let mut branches = lines.lines().filter_map(pushed);
    let Some(PushedRef { branch, commit }) = branches.next() else {
        out::note("nothing to deploy: only branches are");
        return Ok(());
    };
    if branches.next().is_some() {
        return Err(
            Failure::usage("several branches were pushed").fix("push one at a time: `git push atoll main`")
        );
    }
    let (source, files) = (deploy::source::of_commit(Path::new("."), &commit), check_out(Some(&commit))?);
    if !files.0.join("atoll.toml").is_file() {
        return Err(Failure::usage("there is no atoll.toml at the top of the repository")
            .fix("`atoll init` writes one; commit it and push again"));
    }
    enter(&files)?;
    check_manifest(&files.0, &app)?;
    let preview = (!MAIN.contains(&branch.as_str())).then(|| preview_of(&branch, &app));
    deploy::run(deploy_args(source, preview), global).await
}

/// The pushed files. They are removed with this.
pub(super) struct Files(pub(super) PathBuf);

impl Drop for Files {
    fn drop(&mut self) {
        let _removed = fs::remove_dir_all(&self.0).is_ok();
    }
}

/// Reads a line of git: the old commit, the new one, and the name. Tags and removed branches deploy nothing.
fn pushed(line: &str) -> Option<PushedRef> {
    let mut words = line.split(' ');
    let (_old, commit, name) = (words.next()?, words.next()?, words.next()?);
    let branch = name.strip_prefix(HEADS)?.to_owned();
    commit.bytes().any(|b| b != b'0').then(|| PushedRef { branch, commit: commit.to_owned() })
}

/// Writes the files of a commit into a new folder. Without a commit, it stays empty.
pub(super) fn check_out(commit: Option<&str>) -> Outcome<Files> {
    let failed = |error: std::io::Error| failure::io("cannot write the pushed files", &error);
    let here = std::env::current_dir().and_then(|here| here.canonicalize()).map_err(failed)?;
    let folder = here.join(format!("pushed-{:016x}", rand::random::<u64>()));
    atoll_process::files::private_dir(&folder).map_err(failed)?;
    let files = Files(folder.clone());
    let Some(commit) = commit else { return Ok(files) };
    check_size(commit)?;
    let index = folder.join(".index");
    let git = |words: &[&str]| {
        let mut git = Command::new("git");
        git.args(words).env("GIT_DIR", &here).env("GIT_INDEX_FILE", &index).env("GIT_WORK_TREE", &folder);
        match git.status().map_err(failed)?.success() {
            true => Ok(()),
            false => Err(Failure::failed("git could not write the pushed files")),
        }
    };
    git(&["read-tree", commit])?;
    git(&["checkout-index", "--all", "--quiet"])?;
    fs::remove_file(&index).map_err(failed)?;
    Ok(files)
}

/// Refuses what would fill control's disk: a small push can have large files, or many.
fn check_size(commit: &str) -> Outcome {
    let failed = |error: std::io::Error| failure::io("cannot list the pushed files", &error);
    let mut git = Command::new("git");
    git.args(["ls-tree", "-r", "-l", "--full-tree", commit]).stdout(Stdio::piped());
    let mut git = git.spawn().map_err(failed)?;
    let (mut files, mut bytes) = (0_u64, 0_u64);
    for line in git.stdout.take().into_iter().flat_map(|output| BufReader::new(output).split(b'\n')) {
        // Mode, kind, hash and size, and then the name.
        let line = line.map_err(failed)?;
        let size =
            String::from_utf8_lossy(&line).split_whitespace().nth(3).and_then(|size| size.parse().ok());
        files += 1;
        bytes = bytes.saturating_add(size.unwrap_or(0));
        if files > FILES_MAX || bytes > BYTES_MAX {
            let _ended = git.kill().is_ok();
            let _status = git.wait().is_ok();
            let what = format!("the repository has more than {FILES_MAX} files, or {} GiB", BYTES_MAX >> 30);
            return Err(
                Failure::usage(what).fix("leave out what the app does not need, or use `atoll deploy`")
            );
        }
    }
    match git.wait().map_err(failed)?.success() {
        true => Ok(()),
        false => Err(Failure::failed("git could not list the pushed files")),
    }
}

/// The name of a branch's preview: names of apps have small letters, digits and `-`. What is too long ends with a few digits that
/// no other branch has.
fn preview_of(branch: &str, app: &str) -> String {
    let letter = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let name: String = branch.chars().map(letter).collect();
    let words: Vec<&str> = name.split('-').filter(|word| !word.is_empty()).collect();
    let name = words.join("-");
    let most = NAME_BYTES_MAX.saturating_sub(app.len() + 1).max(HASH_CHARS + 2);
    if name.len() <= most {
        return name;
    }
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, branch.as_bytes());
    let hash = &HEXLOWER.encode(hash.as_ref())[..HASH_CHARS];
    format!("{}-{hash}", name[..most - HASH_CHARS - 1].trim_end_matches('-'))
}

/// Makes the files the current folder, so that messages name them as the repository does.
pub(super) fn enter(files: &Files) -> Outcome {
    check_links(&files.0, &files.0)?;
    scaffold::confine_to(&files.0);
    std::env::set_current_dir(&files.0).map_err(|error| failure::io("cannot enter the folder", &error))
}

pub(super) fn deploy_args(source: Option<DeploySource>, preview: Option<String>) -> DeployArgs {
    let (file, ttl) = (PathBuf::from("atoll.toml"), PREVIEW_TTL.to_owned());
    DeployArgs { file, is_pushed: true, source, preview, ttl, ..DeployArgs::default() }
}

/// This runs at control, whose own files are no part of an app. So nothing may lead out of the repository.
fn check_links(folder: &Path, root: &Path) -> Outcome {
    let failed = |error: std::io::Error| failure::io("cannot read the pushed files", &error);
    for entry in fs::read_dir(folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let (path, kind) = (entry.path(), entry.file_type().map_err(failed)?);
        if kind.is_dir() {
            check_links(&path, root)?;
        } else if kind.is_symlink() && path.canonicalize().is_ok_and(|target| !target.starts_with(root)) {
            return Err(leads_out(path.strip_prefix(root).unwrap_or(&path)));
        }
    }
    Ok(())
}

/// Whether a path leads out of its folder, links aside.
fn climbs_out(path: &Path) -> bool {
    let mut depth = 0_i32;
    path.components().any(|part| {
        match part {
            Component::ParentDir => depth -= 1,
            Component::Normal(_) => depth += 1,
            Component::RootDir | Component::Prefix(_) => depth = -1,
            Component::CurDir => {}
        }
        depth < 0
    })
}

fn leads_out(path: &Path) -> Failure {
    Failure::usage(format!("`{}` leads out of the repository", out::harmless(&path.display().to_string())))
        .fix("push the file itself")
}

pub(super) fn check_manifest(folder: &Path, app: &str) -> Outcome {
    let manifest = deploy::parse_manifest(&folder.join("atoll.toml"))?;
    if manifest.app.as_str() != app {
        let what = format!("atoll.toml is of the app {}, and this deploy is of {app}", manifest.app);
        return Err(
            Failure::usage(what).fix("change `app` in the file, or deploy it to the app of that name")
        );
    }
    let pages = manifest.route_files.iter().map(|file| file.path.as_str());
    let clients = manifest.hosts.iter().filter_map(|host| host.tls.as_ref()?.client.as_ref());
    let dockerfile = |build: &Build| Some(format!("{}/{}", build.context, build.dockerfile.as_ref()?));
    let of_build = |build: &Build| {
        [
            Some(build.context.clone()),
            build.dockerfile.clone().filter(|path| path.starts_with('/')),
            dockerfile(build),
        ]
    };
    let sources: Vec<String> = manifest.builds.values().flat_map(of_build).flatten().collect();
    let authorities = clients.filter(|client| client.is_path()).map(|client| client.ca.as_str());
    let mut read = pages.chain(authorities).chain(sources.iter().map(String::as_str));
    let is_external = |path: &&str| {
        // Whether a file is there is nobody's business either.
        climbs_out(Path::new(path))
            || folder.join(path).canonicalize().is_ok_and(|target| !target.starts_with(folder))
    };
    if let Some(path) = read.find(is_external) {
        return Err(leads_out(Path::new(path)));
    }
    only_files(&manifest)
}

/// Hosts don't see control's folders.
fn only_files(manifest: &Manifest) -> Outcome {
    let bare = |name: &&atoll_model::ServiceName| {
        !manifest.files.contains_key(*name)
            && !manifest.builds.contains_key(*name)
            && !manifest.sites.contains_key(*name)
            && manifest.services[*name].image.is_none()
    };
    match manifest.services.keys().find(bare) {
        Some(name) => {
            Err(Failure::usage(format!("service {name} has neither `files`, `build` nor an image"))
                .fix("list what it needs, such as `files = [\"./\"]`"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_in_their_folder() {
        for inside in ["a", "./a", "a/../b", "a/b/../../c"] {
            assert!(!climbs_out(Path::new(inside)), "{inside}");
        }
        for outside in ["..", "/etc/passwd", "a/../../b", "../a"] {
            assert!(climbs_out(Path::new(outside)), "{outside}");
        }
    }

    #[test]
    fn branches_become_names() {
        assert_eq!(preview_of("feature/New_Cart", "shop"), "feature-new-cart");
        assert_eq!(preview_of("v1.2", "shop"), "v1-2");
        let of = |package: &str| {
            preview_of(&format!("dependabot/npm_and_yarn/{package}-1.2.3"), "a-shop-for-everything")
        };
        let (one, other) = (of("left-pad"), of("right-pad"));
        assert!(one != other && one.starts_with("dependabot-"), "{one} {other}");
        assert!(format!("a-shop-for-everything-{one}").parse::<atoll_model::AppName>().is_ok(), "{one}");
    }

    #[test]
    fn branches_deploy_and_nothing_else() {
        let commit = "a".repeat(40);
        let of = |line: String| pushed(&line).map(|pushed| pushed.branch);
        assert_eq!(of(format!("{} {commit} refs/heads/main", "0".repeat(40))), Some("main".to_owned()));
        assert_eq!(of(format!("{commit} {} refs/heads/main", "0".repeat(40))), None);
        assert_eq!(of(format!("{commit} {commit} refs/tags/v1")), None);
    }
}
