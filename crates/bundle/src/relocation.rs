//! Moves the result of a build to another folder and another machine.
//!
//! Builds write their own path into scripts, such as those of a Python virtual environment, and make links that no
//! bundle may have, such as the one to the host's interpreter. A file in the bundle lists both. Binary files stay as they
//! are, except for the [padded strings](padded_strings) of a provided runtime.

mod padded_strings;

use crate::list::{ENTRIES_MAX, LIST_BYTES_MAX};
use crate::pack::{PackError, PackedBundle, VENV_MARK, at, find};
use crate::unpack::{FOLDER, open_above, open_file};
use memchr::memmem;
use rustix::fs::{AtFlags, Mode, OFlags, symlinkat, unlinkat};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The folder of a result with the runtime and the packages that the platform has provided.
pub const RUNTIME_FOLDER: &str = ".atoll-runtime";
const FILE: &str = ".atoll-relocation.json";
/// Larger files are not searched.
const TEXT_BYTES_MAX: u64 = 4 << 20;
const BINARY_BYTES_MAX: u64 = 256 << 20;
/// How much the files of a bundle may grow together.
const GROWTH_BYTES_MAX: usize = 64 << 20;
/// Linux before 5.1 cuts a longer first line of a script.
const SHEBANG_BYTES_MAX: usize = 127;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Relocation {
    /// The folder in which the build ran.
    root: String,
    /// The text files that name it.
    files: BTreeSet<String>,
    /// Links that lead out of it or nowhere, with their targets.
    links: BTreeMap<String, String>,
    /// The programs of the host to which virtual environments lead.
    interpreters: BTreeSet<String>,
    /// The binary files with padded strings that name it, and the offsets of those.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    strings: BTreeMap<String, Vec<u64>>,
}

/// Why the result of a build can't run in its new folder.
#[derive(Debug, thiserror::Error)]
pub enum RelocationError {
    /// The host lacks the Python of a virtual environment.
    #[error(
        "it was built with `{}`, which this host lacks: give all hosts the same runtime and deploy with --rebuild, or \
         set `build.image`", .0.escape_debug()
    )]
    Interpreter(String),
    /// A file can't be read or written.
    #[error("`{}` of its build can't be adapted to this host: {source}", .path.escape_debug())]
    Io {
        /// The file's path in the bundle.
        path: String,
        /// Error of the operation.
        #[source]
        source: io::Error,
    },
}

/// Packs the folder in which a build has run, so that [`relocate`] can adapt it. `folder` must be canonical. Nothing in
/// `cache` is there at run time.
pub fn pack_relocatable(folder: &Path, cache: &Path) -> Result<PackedBundle, PackError> {
    let root = folder.to_str().ok_or_else(|| PackError::Name(folder.display().to_string()))?;
    crate::remove_tree(&folder.join(FILE)).map_err(|source| at(FILE, source))?;
    let mut relocation = Relocation { root: root.to_owned(), ..Relocation::default() };
    let finder = memmem::Finder::new(root);
    let mut found = find(folder, &mut |path, facts| {
        relocation.note(folder, path, facts, (&finder, cache)).map_err(|source| at(path, source))
    })?;
    if relocation.files.is_empty() && relocation.links.is_empty() && relocation.strings.is_empty() {
        relocation.root.clear();
    }
    let text = serde_json::to_vec(&relocation).map_err(io::Error::other);
    text.and_then(|text| fs::write(folder.join(FILE), text)).map_err(|source| at(FILE, source))?;
    found.add(folder, FILE, FILE)?;
    found.into_bundle(folder)
}

impl Relocation {
    /// Returns whether the path belongs into the bundle's list.
    fn note(
        &mut self,
        folder: &Path,
        path: &str,
        facts: &Metadata,
        (root, cache): (&memmem::Finder<'_>, &Path),
    ) -> io::Result<bool> {
        let place = folder.join(path);
        let is_provided = Path::new(path).starts_with(RUNTIME_FOLDER);
        if facts.is_file() && facts.len() <= if is_provided { BINARY_BYTES_MAX } else { TEXT_BYTES_MAX } {
            let bytes = fs::read(&place)?;
            if memchr::memchr(0, &bytes).is_none() {
                if facts.len() <= TEXT_BYTES_MAX && root.find(&bytes).is_some() {
                    self.files.insert(path.to_owned());
                }
            } else if is_provided {
                let offsets = padded_strings::find(&bytes, root);
                self.strings.extend((!offsets.is_empty()).then(|| (path.to_owned(), offsets)));
            }
        }
        if !facts.is_symlink() {
            return Ok(true);
        }
        let mut target = fs::read_link(&place)?;
        if is_portable(&place, &target, folder) {
            return Ok(true);
        }
        let is_in_venv = place.ancestors().nth(2).is_some_and(|venv| venv.join(VENV_MARK).is_file());
        let program = place.canonicalize().ok().filter(|program| is_in_venv && !program.starts_with(folder));
        if let Some(program) = program {
            if program.starts_with(cache) {
                let why =
                    "it leads to a Python that the build has downloaded: name its version in `build.runtime`";
                return Err(io::Error::other(why));
            }
            // `python3` may be another version on another host.
            self.interpreters.insert(program.display().to_string());
            target = program;
        }
        let target = target.into_os_string().into_string();
        self.links.insert(path.to_owned(), target.map_err(|_| io::Error::other("its target is not UTF-8"))?);
        Ok(false)
    }
}

/// Whether a link leads to something in the bundle without another link on its way.
fn is_portable(link: &Path, target: &Path, folder: &Path) -> bool {
    let mut at = link.parent().unwrap_or(folder).to_owned();
    target.is_relative()
        && target.iter().all(|name| {
            if name == ".." {
                at.pop();
            } else {
                at.push(name);
            }
            let is_packed = |facts: Metadata| name != ".git" && (facts.is_file() || facts.is_dir());
            at.starts_with(folder) && fs::symlink_metadata(&at).is_ok_and(is_packed)
        })
}

/// Adapts a bundle that was just unpacked into `folder`, which the program will see at `path_in_use`. It writes only below
/// `folder`, whatever the bundle says.
pub fn relocate(folder: &Path, path_in_use: &Path) -> Result<(), RelocationError> {
    let failed = |path: &str, source| RelocationError::Io { path: path.to_owned(), source };
    let root = rustix::fs::open(folder, FOLDER, Mode::empty()).map_err(|error| failed(".", error.into()))?;
    let relocation = take(root.as_fd()).map_err(|source| failed(FILE, source))?;
    if let Some(missing) = relocation.interpreters.iter().find(|program| !Path::new(program).exists()) {
        return Err(RelocationError::Interpreter(missing.clone()));
    }
    let (old, new) = (relocation.root.as_str(), path_in_use.to_string_lossy());
    let mut growth_left = GROWTH_BYTES_MAX;
    for path in &relocation.files {
        let rewritten = open_file(root.as_fd(), path, OFlags::RDWR)
            .and_then(|file| rewrite(&file, (old, &new), &mut growth_left));
        rewritten.map_err(|source| failed(path, source))?;
    }
    for (path, offsets) in &relocation.strings {
        let rewritten = open_file(root.as_fd(), path, OFlags::RDWR).and_then(|file| {
            offsets.iter().try_for_each(|offset| padded_strings::rewrite(&file, *offset, (old, &new)))
        });
        rewritten.map_err(|source| failed(path, source))?;
    }
    for (path, target) in &relocation.links {
        let target =
            Path::new(target).strip_prefix(old).map_or_else(|_| target.into(), |rest| path_in_use.join(rest));
        let made = open_above(root.as_fd(), path)
            .and_then(|(above, name)| Ok(symlinkat(&target, above.as_ref().unwrap_or(&root), name)?));
        made.map_err(|source| failed(path, source))?;
    }
    Ok(())
}

/// Reads the file, and removes it.
fn take(root: BorrowedFd<'_>) -> io::Result<Relocation> {
    let mut text = Vec::new();
    open_file(root, FILE, OFlags::RDONLY)?.take(LIST_BYTES_MAX as u64).read_to_end(&mut text)?;
    unlinkat(root, FILE, AtFlags::empty())?;
    let relocation: Relocation = serde_json::from_slice(&text)?;
    let strings: usize = relocation.strings.values().map(|offsets| offsets.len().max(1)).sum();
    let count = relocation.files.len() + relocation.links.len() + relocation.interpreters.len() + strings;
    match count == 0 || (count <= ENTRIES_MAX && relocation.root.starts_with('/')) {
        true => Ok(relocation),
        false => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn rewrite(mut file: &File, (old, new): (&str, &str), growth_left: &mut usize) -> io::Result<()> {
    if file.metadata()?.len() > TEXT_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut before = Vec::new();
    file.read_to_end(&mut before)?;
    let mut after = replace(&before, (old, new), growth_left)?;
    shorten_shebang(&mut after, new);
    file.write_all_at(&after, 0)?;
    file.set_len(after.len() as u64)
}

fn replace(before: &[u8], (old, new): (&str, &str), growth_left: &mut usize) -> io::Result<Vec<u8>> {
    let (mut after, mut copied) = (Vec::with_capacity(before.len()), 0);
    for start in memmem::find_iter(before, old) {
        *growth_left = growth_left.checked_sub(new.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        after.extend_from_slice(&before[copied..start]);
        after.extend_from_slice(new.as_bytes());
        copied = start + old.len();
    }
    after.extend_from_slice(&before[copied..]);
    Ok(after)
}

/// Lets a script find its interpreter beside itself, if the kernel can't read the new path. pip does the same.
fn shorten_shebang(script: &mut Vec<u8>, root: &str) {
    let end = memchr::memchr(b'\n', script).unwrap_or(0);
    let interpreter = str::from_utf8(&script[..end]).ok().and_then(|line| line.strip_prefix("#!"));
    let Some(rest) = interpreter.and_then(|path| path.strip_prefix(root)) else { return };
    let is_python =
        rest.rsplit('/').next().is_some_and(|name| name.starts_with("python")) && !rest.contains(' ');
    if is_python && (end > SHEBANG_BYTES_MAX || root.contains(char::is_whitespace)) {
        let lines = format!("#!/bin/sh\n'''exec' \"{root}{rest}\" \"$0\" \"$@\"\n' '''");
        script.splice(..end, lines.into_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Store, unpack};
    use std::os::unix::fs::symlink;

    #[test]
    fn a_virtual_environment_works_in_another_folder() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        let (built, python) = (top.join("cache/work"), top.join("python3.11"));
        fs::create_dir_all(built.join(".venv/bin")).unwrap();
        fs::write(&python, "").unwrap();
        symlink(&python, top.join("python3")).unwrap();
        fs::write(built.join(".venv/pyvenv.cfg"), format!("command = venv {}/.venv", built.display()))
            .unwrap();
        fs::write(built.join(".venv/bin/web"), format!("#!{}/.venv/bin/python\n", built.display())).unwrap();
        let binary = format!("\0{}", built.display());
        fs::write(built.join("binary"), &binary).unwrap();
        let padded = |root: &Path| format!("a\0{:\0<260}b", format!("{}/ssl", root.display()));
        fs::create_dir(built.join(RUNTIME_FOLDER)).unwrap();
        fs::write(built.join(RUNTIME_FOLDER).join("library"), padded(&built)).unwrap();
        symlink(top.join("python3"), built.join(".venv/bin/python3")).unwrap();
        symlink("python3", built.join(".venv/bin/python")).unwrap();
        symlink(built.join("binary"), built.join("absolute")).unwrap();
        symlink("binary", built.join("relative")).unwrap();
        symlink("../work/none", built.join("dangling")).unwrap();
        let packed = pack_relocatable(&built, &top.join("cache")).unwrap();
        let store = Store::open(&top.join("store"), 0).unwrap();
        for source in packed.sources.values() {
            store.put(&fs::read(built.join(&source.path)).unwrap()).unwrap();
        }
        let moved = |name: &str| {
            unpack(&packed.list, &store, &top, name).unwrap();
            relocate(&top.join(name), &top.join(name)).map(|()| top.join(name))
        };
        let (plain, spaced) = (moved("a").unwrap(), moved("b c").unwrap());
        let text = |path| fs::read_to_string(path).unwrap();
        assert_eq!(text(plain.join(".venv/bin/web")), format!("#!{}/.venv/bin/python\n", plain.display()));
        assert!(text(spaced.join(".venv/bin/web")).starts_with("#!/bin/sh\n'''exec' \"/"));
        assert_eq!(fs::read_link(plain.join(".venv/bin/python")).unwrap(), python);
        assert_eq!(fs::read_link(plain.join("absolute")).unwrap(), plain.join("binary"));
        assert_eq!(text(plain.join("relative")), binary);
        assert_eq!(text(plain.join(RUNTIME_FOLDER).join("library")), padded(&plain));
        fs::remove_file(&python).unwrap();
        assert!(matches!(moved("d"), Err(RelocationError::Interpreter(_))));
    }

    #[test]
    fn nothing_outside_the_folder_is_written() {
        let top = tempfile::tempdir().unwrap();
        let (folder, outside) = (top.path().join("files"), top.path().join("outside"));
        fs::create_dir(&folder).unwrap();
        fs::write(&outside, "/old").unwrap();
        symlink("..", folder.join("up")).unwrap();
        for (files, links) in [(r#""../outside""#, ""), (r#""up/outside""#, ""), ("", r#""up/new":"a""#)] {
            let text =
                format!(r#"{{"root":"/old","files":[{files}],"links":{{{links}}},"interpreters":[]}}"#);
            fs::write(folder.join(FILE), text).unwrap();
            assert!(relocate(&folder, &folder).is_err(), "{files}{links}");
        }
        assert_eq!(fs::read(&outside).unwrap(), b"/old");
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 2);
    }
}
