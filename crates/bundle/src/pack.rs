//! Packs a folder: finds the files that patterns name, and makes a list of them and of where each content is.

pub(crate) mod left_out;
#[cfg_attr(unix, path = "pack/unix.rs")]
#[cfg_attr(windows, path = "pack/windows.rs")]
pub(crate) mod system;

use crate::digest::{Digest, Hasher};
use crate::list::{BYTES_MAX, ENTRIES_MAX, Entry, List, ListError};
use crate::pack::left_out::LeftOut;
use atoll_model::files::{FilePattern, Files};
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use system::{FileStamp, is_unshareable, open, with_slashes};

const PIECE: usize = 128 * 1024;
/// How often a file is read, at most, when it changes meanwhile.
const READS: u32 = 3;
/// Folder of version control, which no bundle contains.
const LEFT_OUT: &str = ".git";
/// File that Python puts into the top folder of a virtual environment.
pub(crate) const VENV_MARK: &str = "pyvenv.cfg";

/// Why the files can't be packed.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// A pattern matches nothing.
    #[error("`{0}` matches nothing")]
    Nothing(String),
    /// A folder is listed as a file.
    #[error("`{0}` is a folder: write `{0}/` for all that is in it")]
    Folder(String),
    /// A file is listed as a folder.
    #[error("`{0}/` is no folder: write `{0}`")]
    NoFolder(String),
    /// A listed path leads through a link.
    #[error("`{0}` is a link: list what it leads to")]
    Linked(String),
    /// A path is listed, and left out, too.
    #[error("`{0}` is listed, but `{file}` or an entry with `!` leaves it out", file = crate::pack::left_out::FILE)]
    LeftOut(String),
    /// A pattern of what to leave out is invalid.
    #[error("{place} is no pattern of a `.gitignore`: {why}")]
    Pattern {
        /// Line or entry with the pattern.
        place: String,
        /// What is wrong with the pattern.
        why: String,
    },
    /// A path is a device, or a socket or pipe that is listed by its name.
    #[error("`{0}` is no file, folder or link: leave it out with `\"!{0}\"`")]
    Special(String),
    /// A folder is a virtual environment, whose links lead to the Python of the machine that it was made on.
    #[error(
        "`{0}/` is a Python virtual environment, which works only where it was made: leave it out with `\"!{0}/\"`, \
         or replace `files` with a `build` that installs the packages"
    )]
    VirtualEnvironment(String),
    /// A name is not valid UTF-8, so no list can contain it.
    #[error("the name of `{0}` is not valid UTF-8")]
    Name(String),
    /// A file changes while it is read.
    #[error("`{0}` changes while it is read: deploy again when it is finished")]
    Changes(String),
    /// A file or folder can't be read.
    #[error("`{path}` cannot be read: {source}")]
    Io {
        /// Path that can't be read.
        path: String,
        /// Error of the operation.
        #[source]
        source: io::Error,
    },
    /// The files that were found make no valid bundle.
    #[error(transparent)]
    List(#[from] ListError),
}

/// Where a content is on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentSource {
    /// Path of the file, relative to the packed folder.
    pub path: String,
    /// Size of the file, in bytes.
    pub size: u64,
    file: PathBuf,
    stamp: FileStamp,
}

impl ContentSource {
    /// Opens the file if it has not changed since it was packed.
    pub fn open(&self) -> Result<File, PackError> {
        let at = |source| PackError::Io { path: self.path.clone(), source };
        let file = open(&self.file).map_err(at)?;
        let stamp = FileStamp::of(&file.metadata().map_err(at)?);
        if stamp == self.stamp { Ok(file) } else { Err(PackError::Changes(self.path.clone())) }
    }
}

/// A bundle before its upload.
#[derive(Debug)]
pub struct PackedBundle {
    /// Entries of the bundle.
    pub list: List,
    /// Where each content is.
    pub sources: HashMap<Digest, ContentSource>,
    /// Sockets and pipes in listed folders, which are not packed: programs leave them behind and create them anew.
    pub passed: Vec<String>,
}

/// Packs what `files` lists in `folder`. `progress` gets the number of bytes read since its last call.
pub fn pack(folder: &Path, files: &Files, progress: &mut dyn FnMut(u64)) -> Result<PackedBundle, PackError> {
    let left_out = LeftOut::new(folder, &files.left_out)?;
    let mut all = |_: &str, _: &Metadata| Ok(true);
    let mut walk = FolderWalk::new(folder, left_out, &mut all);
    for pattern in &files.listed {
        walk.pattern(pattern)?;
    }
    read_all(walk, progress)?.into_bundle(folder)
}

/// Decides whether a path is packed. It sees a folder before what is in it.
pub(crate) type PathFilter<'a> = &'a mut dyn FnMut(&str, &Metadata) -> Result<bool, PackError>;

/// Packs what `keeps` accepts of a folder. It sees a folder before what is in it. No ignore file applies.
pub fn pack_filtered(folder: &Path, keeps: PathFilter<'_>) -> Result<PackedBundle, PackError> {
    find(folder, keeps)?.into_bundle(folder)
}

/// As [`pack_filtered`], before the entries are checked as a whole.
pub(crate) fn find(folder: &Path, keeps: PathFilter<'_>) -> Result<FoundFiles, PackError> {
    let mut walk = FolderWalk::new(folder, LeftOut::none(), keeps);
    walk.all_below("")?;
    read_all(walk, &mut |_| {})
}

/// The parts of a [`PackedBundle`].
pub(crate) struct FoundFiles {
    pub(crate) entries: Vec<Entry>,
    sources: HashMap<Digest, ContentSource>,
    passed: Vec<String>,
}

impl FoundFiles {
    /// Adds the file at `path` in `folder`, under the name `name`.
    pub(crate) fn add(&mut self, folder: &Path, path: &str, name: &str) -> Result<(), PackError> {
        let (sha256, source) = read(folder, path, &mut |_| {})?;
        self.entries.push(Entry::File {
            path: name.to_owned(),
            executable: false,
            size: source.size,
            sha256,
        });
        self.sources.entry(sha256).or_insert(source);
        Ok(())
    }

    pub(crate) fn into_bundle(self, folder: &Path) -> Result<PackedBundle, PackError> {
        let list = List::new(self.entries).map_err(|error| explained(folder, error))?;
        Ok(PackedBundle { list, sources: self.sources, passed: self.passed })
    }
}

fn read_all(walk: FolderWalk<'_>, progress: &mut dyn FnMut(u64)) -> Result<FoundFiles, PackError> {
    let folder = walk.folder;
    let mut entries = Vec::with_capacity(walk.found.len());
    let mut sources = HashMap::new();
    for (path, found) in walk.found {
        entries.push(match found {
            EntryKind::Folder => Entry::Folder { path },
            EntryKind::Link(target) => Entry::Link { path, target },
            EntryKind::File { executable } => {
                let (sha256, source) = read(folder, &path, progress)?;
                let size = source.size;
                sources.entry(sha256).or_insert(source);
                Entry::File { path, executable, size, sha256 }
            }
        });
    }
    Ok(FoundFiles { entries, sources, passed: walk.passed })
}

/// Names the cause of a refused list, where that is known.
fn explained(folder: &Path, error: ListError) -> PackError {
    let (ListError::Target { path, .. } | ListError::Leaves { path, .. }) = &error else {
        return error.into();
    };
    let is_venv = |above: &&str| folder.join(above).join(VENV_MARK).is_file();
    let venv = crate::path::ancestors(path).find(is_venv).map(str::to_owned);
    venv.map_or_else(|| error.into(), PackError::VirtualEnvironment)
}

enum EntryKind {
    File { executable: bool },
    Link(String),
    Folder,
}

struct FolderWalk<'a> {
    folder: &'a Path,
    left_out: LeftOut,
    keeps: PathFilter<'a>,
    found: BTreeMap<String, EntryKind>,
    passed: Vec<String>,
    bytes: u64,
}

impl<'a> FolderWalk<'a> {
    fn new(folder: &'a Path, left_out: LeftOut, keeps: PathFilter<'a>) -> Self {
        Self { folder, left_out, keeps, found: BTreeMap::new(), passed: Vec::new(), bytes: 0 }
    }

    fn pattern(&mut self, pattern: &FilePattern) -> Result<(), PackError> {
        let Some((last, above)) = pattern.parts().split_last() else {
            return self.all_below("").map(|_| ());
        };
        let mut folders = vec![String::new()];
        for part in above {
            let mut next = Vec::new();
            for folder in &folders {
                for path in self.named(folder, part)? {
                    let facts = self.facts(&path)?;
                    if facts.is_symlink() && !FilePattern::is_glob(part) {
                        return Err(PackError::Linked(path));
                    }
                    next.extend(facts.is_dir().then_some(path));
                }
            }
            folders = next;
        }
        let (mut any, mut any_left_out) = (false, false);
        for folder in folders {
            for path in self.named(&folder, last)? {
                if self.left_out.has_on_the_way(&path, self.facts(&path)?.is_dir()) {
                    any_left_out = true;
                    continue;
                }
                any |= self.listed(&path, pattern.is_folder(), FilePattern::is_glob(last))?;
            }
        }
        match (any, any_left_out) {
            (true, _) => Ok(()),
            (false, true) => Err(PackError::LeftOut(pattern.to_string())),
            (false, false) => Err(PackError::Nothing(pattern.to_string())),
        }
    }

    /// Adds a path that a pattern names. A glob skips paths that are not of its kind.
    fn listed(&mut self, path: &str, as_folder: bool, by_glob: bool) -> Result<bool, PackError> {
        let facts = self.facts(path)?;
        let folder = facts.is_dir();
        if by_glob && (folder != as_folder || is_left_out(path)) {
            return Ok(false);
        }
        match (folder, as_folder) {
            (true, true) => self.folder(path)?,
            (true, false) => return Err(PackError::Folder(path.to_owned())),
            (false, true) if facts.is_symlink() => return Err(PackError::Linked(path.to_owned())),
            (false, true) => return Err(PackError::NoFolder(path.to_owned())),
            (false, false) if !by_glob && is_unshareable(&facts) => {
                return Err(PackError::Special(path.to_owned()));
            }
            (false, false) => return self.take(path, &facts),
        }
        Ok(true)
    }

    /// Adds a folder: its content, or the folder itself if it is empty, because programs write into such folders.
    fn folder(&mut self, path: &str) -> Result<(), PackError> {
        if self.all_below(path)? { Ok(()) } else { self.keep(path, EntryKind::Folder) }
    }

    /// Adds everything in a folder. Returns whether there was anything.
    fn all_below(&mut self, folder: &str) -> Result<bool, PackError> {
        let mut any = false;
        for name in self.names(folder)?.into_iter().filter(|name| name != LEFT_OUT) {
            let path = join(folder, &name);
            let facts = self.facts(&path)?;
            if self.left_out.has(&path, facts.is_dir()) || !(self.keeps)(&path, &facts)? {
                continue;
            }
            if facts.is_dir() {
                self.folder(&path)?;
                any = true;
            } else {
                any |= self.take(&path, &facts)?;
            }
        }
        Ok(any)
    }

    /// Adds a path that is not a folder. Returns false for a socket or pipe, which can't be packed.
    fn take(&mut self, path: &str, facts: &Metadata) -> Result<bool, PackError> {
        let found = if facts.is_symlink() {
            let target = fs::read_link(self.folder.join(path)).map_err(|source| at(path, source))?;
            EntryKind::Link(with_slashes(&target).ok_or_else(|| PackError::Name(path.to_owned()))?)
        } else if facts.is_file() {
            self.bytes += facts.len();
            if self.bytes > BYTES_MAX && !self.found.contains_key(path) {
                // Refused now, before an hour is spent on reading it.
                return Err(ListError::TooLarge.into());
            }
            EntryKind::File { executable: atoll_os::files::is_executable(&self.folder.join(path), facts) }
        } else if is_unshareable(facts) {
            self.passed.push(path.to_owned());
            return Ok(false);
        } else {
            return Err(PackError::Special(path.to_owned()));
        };
        self.keep(path, found).map(|()| true)
    }

    fn keep(&mut self, path: &str, found: EntryKind) -> Result<(), PackError> {
        crate::path::check(path).map_err(|fault| ListError::Path { path: path.to_owned(), fault })?;
        self.found.insert(path.to_owned(), found);
        if self.found.len() > ENTRIES_MAX { Err(ListError::TooMany.into()) } else { Ok(()) }
    }

    /// Returns the paths in `folder` that one part of a pattern names.
    fn named(&self, folder: &str, part: &str) -> Result<Vec<String>, PackError> {
        if FilePattern::is_glob(part) {
            let names = self.names(folder)?.into_iter();
            return Ok(names
                .filter(|name| FilePattern::matches(part, name))
                .map(|name| join(folder, &name))
                .collect());
        }
        let path = join(folder, part);
        match fs::symlink_metadata(self.folder.join(&path)) {
            Ok(_) => Ok(vec![path]),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(source) => Err(at(&path, source)),
        }
    }

    fn names(&self, folder: &str) -> Result<Vec<String>, PackError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.folder.join(folder)).map_err(|source| at(folder, source))? {
            let name = entry.map_err(|source| at(folder, source))?.file_name();
            let name = name.into_string();
            names.push(name.map_err(|raw| PackError::Name(join(folder, &raw.to_string_lossy())))?);
        }
        names.sort_unstable();
        Ok(names)
    }

    fn facts(&self, path: &str) -> Result<Metadata, PackError> {
        fs::symlink_metadata(self.folder.join(path)).map_err(|source| at(path, source))
    }
}

fn is_left_out(path: &str) -> bool {
    path.rsplit('/').next() == Some(LEFT_OUT)
}

fn join(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

pub(crate) fn at(path: &str, source: io::Error) -> PackError {
    let path = if path.is_empty() { "." } else { path };
    PackError::Io { path: path.to_owned(), source }
}

/// Hashes a file. Reads it again if it was written meanwhile.
fn read(
    folder: &Path,
    path: &str,
    progress: &mut dyn FnMut(u64),
) -> Result<(Digest, ContentSource), PackError> {
    let file = folder.join(path);
    for _ in 0..READS {
        let mut open = open(&file).map_err(|source| at(path, source))?;
        let facts = open.metadata().map_err(|source| at(path, source))?;
        if !facts.is_file() {
            return Err(PackError::Special(path.to_owned()));
        }
        let (mut hasher, mut size) = (Hasher::new(), 0);
        let mut piece = vec![0; usize::try_from(facts.len()).map_or(PIECE, |bytes| bytes.clamp(1, PIECE))];
        loop {
            let count = open.read(&mut piece).map_err(|source| at(path, source))?;
            size += count as u64;
            if count == 0 || size > facts.len() {
                break;
            }
            hasher.update(&piece[..count]);
            progress(count as u64);
        }
        let stamp = FileStamp::of(&open.metadata().map_err(|source| at(path, source))?);
        if size == facts.len() && stamp == FileStamp::of(&facts) {
            return Ok((hasher.finish(), ContentSource { path: path.to_owned(), size, file, stamp }));
        }
    }
    Err(PackError::Changes(path.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    fn ground() -> tempfile::TempDir {
        let top = tempfile::tempdir().unwrap();
        for folder in ["bin", "static/css", "static/.well-known", "static/empty", ".git", "static/.git"] {
            fs::create_dir_all(top.path().join(folder)).unwrap();
        }
        for file in [
            "bin/web",
            "static/css/a.css",
            "static/.well-known/x",
            ".git/config",
            "static/.git/config",
            "app.py",
            "lib.py",
            ".env",
            "notes.txt",
        ] {
            fs::write(top.path().join(file), file).unwrap();
        }
        fs::set_permissions(top.path().join("bin/web"), fs::Permissions::from_mode(0o4755)).unwrap();
        top
    }

    fn files(entries: &[&str]) -> Files {
        let (left_out, listed): (Vec<&str>, Vec<&str>) =
            entries.iter().partition(|text| text.starts_with('!'));
        Files {
            listed: listed.iter().map(|text| text.parse().unwrap()).collect(),
            left_out: left_out.iter().map(|text| text[1..].to_owned()).collect(),
        }
    }

    fn paths(top: &Path, patterns: &[&str]) -> Result<Vec<String>, String> {
        let packed = pack(top, &files(patterns), &mut |_| {}).map_err(|error| error.to_string())?;
        for (digest, _) in packed.list.contents() {
            let mut bytes = Vec::new();
            packed.sources[&digest].open().unwrap().read_to_end(&mut bytes).unwrap();
            assert_eq!(Digest::of(&bytes), digest);
        }
        Ok(packed.list.entries().iter().map(|entry| entry.path().to_owned()).collect())
    }

    #[test]
    fn patterns_name_files_and_folders() {
        let top = ground();
        let found = |patterns: &[&str]| paths(top.path(), patterns).unwrap();
        assert_eq!(found(&["bin/", "app.py"]), ["app.py", "bin/web"]);
        assert_eq!(found(&["static/"]), ["static/.well-known/x", "static/css/a.css", "static/empty"]);
        assert_eq!(found(&["*.py"]), ["app.py", "lib.py"]);
        assert_eq!(found(&["*/c?s/*.css"]), ["static/css/a.css"]);
        assert_eq!(found(&["*/", "app.py", "app.py"]).len(), 5);
        assert_eq!(found(&["./"]).len(), 8);
        assert_eq!(found(&[".env"]), [".env"]);
    }

    #[test]
    fn what_does_not_fit_its_pattern_is_said() {
        let top = ground();
        let why = |patterns: &[&str]| paths(top.path(), patterns).unwrap_err();
        assert_eq!(why(&["app.py", "none"]), "`none` matches nothing");
        assert_eq!(why(&["*.rb"]), "`*.rb` matches nothing");
        assert!(why(&["bin"]).contains("write `bin/`"));
        assert!(why(&["app.py/"]).contains("is no folder"));
        symlink("/etc", top.path().join("etc")).unwrap();
        symlink("../..", top.path().join("static/up")).unwrap();
        assert!(why(&["etc/"]).contains("is a link"));
        assert!(why(&["etc/passwd"]).contains("is a link"));
        assert!(why(&["etc"]).contains("not allowed"));
        assert!(why(&["static/"]).contains("leaves the bundle"));
        symlink("../notes.txt", top.path().join("bin/notes")).unwrap();
        assert!(why(&["bin/"]).contains("list that too"));
        assert_eq!(paths(top.path(), &["bin/", "notes.txt"]).unwrap().len(), 3);
        let socket = top.path().join("bin/socket");
        let _listening = std::os::unix::net::UnixListener::bind(socket).unwrap();
        assert!(why(&["bin/socket", "notes.txt"]).contains("no file, folder or link"));
        assert_eq!(paths(top.path(), &["bin/", "notes.txt"]).unwrap().len(), 3, "left behind, and left out");
    }

    #[test]
    fn sockets_and_pipes_are_passed_over_and_their_folder_stays() {
        let top = ground();
        fs::create_dir(top.path().join("tmp")).unwrap();
        let _listening = std::os::unix::net::UnixListener::bind(top.path().join("tmp/puma.sock")).unwrap();
        let packed = pack(top.path(), &files(&["./"]), &mut |_| {}).unwrap();
        assert_eq!(packed.passed, ["tmp/puma.sock"]);
        assert!(packed.list.entries().contains(&Entry::Folder { path: "tmp".to_owned() }));
    }

    #[test]
    fn what_is_left_out_is_said_as_in_a_gitignore() {
        let top = ground();
        let found = |entries: &[&str]| paths(top.path(), entries).unwrap();
        assert_eq!(found(&["./", "!static/", "!*.py"]), [".env", "bin/web", "notes.txt"]);
        assert_eq!(found(&["static/", "!css"]), ["static/.well-known/x", "static/empty"]);
        assert_eq!(found(&["static/", "!/css"]).len(), 3, "from the top");
        assert_eq!(found(&["*.py", "!lib.*"]), ["app.py"]);
        fs::write(top.path().join(".atollignore"), "# secrets\r\n.env\r\n*.py\r\n!app.py\r\n").unwrap();
        assert_eq!(found(&["./", "!static"]), ["app.py", "bin/web", "notes.txt"]);
        let why = |entries: &[&str]| paths(top.path(), entries).unwrap_err();
        assert!(why(&["lib.py"]).contains("leaves it out"));
        assert!(why(&["static/css/", "!static/"]).contains("leaves it out"));
        assert!(why(&["./", "![z-a]"]).contains("`![z-a]`"));
        fs::write(top.path().join(".atollignore"), "ok\n[z-a]\n").unwrap();
        assert!(why(&["./"]).contains("line 2 of .atollignore"), "{}", why(&["./"]));
    }

    #[test]
    fn a_virtual_environment_is_refused_with_what_to_do_instead() {
        let top = ground();
        fs::create_dir_all(top.path().join("api/.venv/bin")).unwrap();
        fs::write(top.path().join("api/.venv/pyvenv.cfg"), "").unwrap();
        symlink("/usr/bin/python3", top.path().join("api/.venv/bin/python")).unwrap();
        let why = paths(top.path(), &["./"]).unwrap_err();
        assert!(why.contains("`\"!api/.venv/\"`") && why.contains("`build`"), "{why}");
        assert!(paths(top.path(), &["./", "!api/.venv/"]).is_ok());
    }

    #[test]
    fn only_the_right_to_run_is_kept_of_a_mode() {
        let top = ground();
        let packed = pack(top.path(), &files(&["bin/"]), &mut |_| {}).unwrap();
        assert!(matches!(packed.list.entries(), [Entry::File { executable: true, .. }]));
        assert!(!packed.list.text().contains("4755"));
    }

    #[test]
    fn a_file_that_changed_since_is_not_opened() {
        let top = ground();
        let packed = pack(top.path(), &files(&["app.py"]), &mut |_| {}).unwrap();
        let source = packed.sources.values().next().unwrap();
        fs::write(top.path().join("app.py"), "other").unwrap();
        assert!(matches!(source.open(), Err(PackError::Changes(_))));
    }
}
