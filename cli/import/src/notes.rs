//! What a person should know about an import.

/// Maximum number of notes of each kind. A file with more is not what it seems to be.
const NOTES_MAX: usize = 500;
const KEY_CHARS_MAX: usize = 80;
const LISTED_MAX: usize = 10;
/// Lines are numbered through all files of a source, so that one number says where a value is from. Each file gets this
/// many, which is more than it can have.
pub(crate) const FILE_LINES: usize = 2 * crate::SOURCE_BYTES_MAX;

/// Something of the source file that the manifest lacks, or that a person must decide.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The places in the source file for which it holds, in its order.
    pub places: Vec<SourceLocation>,
    /// What is the matter, and what to do.
    pub what: String,
    /// Whether a person must do something before the app works.
    pub to_do: bool,
    /// Whether a comment at its place in the manifest says so too.
    pub(crate) in_place: bool,
}

/// A place in the source file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceLocation {
    /// The file, if it is another one than the source.
    pub file: Option<String>,
    /// The line, from 1.
    pub line: usize,
    /// The key, such as `services.web.volumes`.
    pub key: String,
}

impl Note {
    /// The lines, each one once, and those of other files with their names: `3, 7, .env:2`.
    #[must_use]
    pub fn lines(&self) -> String {
        listed(self.places.iter().map(|place| match &place.file {
            Some(file) => format!("{file}:{}", place.line),
            None => place.line.to_string(),
        }))
    }

    /// Whether the first of its [lines](Self::lines) is one of the source file itself.
    #[must_use]
    pub fn begins_in_source(&self) -> bool {
        self.places.first().is_some_and(|place| place.file.is_none())
    }

    /// The keys, each one once. Without their parents if there are several.
    #[must_use]
    pub fn keys(&self) -> String {
        let leaf = |place: &SourceLocation| place.key.rsplit('.').next().unwrap_or_default().to_owned();
        match self.places.as_slice() {
            [place] => place.key.clone(),
            places => listed(places.iter().map(leaf)),
        }
    }
}

/// The beginning of a command, for a note.
pub(crate) fn shortened(command: &str) -> String {
    command.trim().chars().take(200).collect()
}

/// Lists different texts, at most ten.
fn listed(texts: impl Iterator<Item = String>) -> String {
    let mut all: Vec<String> = Vec::new();
    for text in texts {
        if !all.contains(&text) {
            all.push(text);
        }
    }
    let more = if all.len() > LISTED_MAX { ", …" } else { "" };
    all.truncate(LISTED_MAX);
    all.join(", ") + more
}

/// Gathers what the import could not carry over, in the order in which it was found.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    all: Vec<Note>,
    /// The files besides the source, in the order of their lines.
    files: Vec<String>,
    /// Whether the result is deployed as it is.
    is_deploy: bool,
}

impl Notes {
    pub(crate) fn new(is_deploy: bool) -> Self {
        Self { is_deploy, ..Self::default() }
    }

    /// Registers a further file. Returns what to add to its line numbers.
    pub(crate) fn add_file(&mut self, name: &str) -> usize {
        let at = self.files.iter().position(|known| known == name).unwrap_or_else(|| {
            self.files.push(name.to_owned());
            self.files.len() - 1
        });
        (at + 1) * FILE_LINES
    }

    pub(crate) const fn is_deploy(&self) -> bool {
        self.is_deploy
    }

    pub(crate) fn files(&self) -> &[String] {
        &self.files
    }

    /// The file of a line, unless it is the source, and its number there.
    pub(crate) fn locate(&self, line: usize) -> (Option<String>, usize) {
        ((line / FILE_LINES).checked_sub(1).and_then(|at| self.files.get(at)).cloned(), line % FILE_LINES)
    }

    /// Notes a safe default: a person who edits the manifest should check it, and a deploy goes on with it.
    pub(crate) fn assumed(&mut self, line: usize, key: &str, what: impl Into<String>) {
        self.add(line, key, what.into(), (!self.is_deploy, false));
    }

    /// Notes what a person must do.
    pub(crate) fn todo(&mut self, line: usize, key: &str, what: impl Into<String>) {
        self.add(line, key, what.into(), (true, false));
    }

    /// Notes what a person must do, if a comment in the manifest says so where it matters.
    pub(crate) fn todo_in_place(&mut self, line: usize, key: &str, what: impl Into<String>) {
        self.add(line, key, what.into(), (true, true));
    }

    /// Notes what was left behind.
    pub(crate) fn lost(&mut self, line: usize, key: &str, what: impl Into<String>) {
        self.add(line, key, what.into(), (false, false));
    }

    fn add(&mut self, line: usize, key: &str, what: String, (to_do, in_place): (bool, bool)) {
        let (file, line) = self.locate(line);
        let place = SourceLocation { file, line, key: key.chars().take(KEY_CHARS_MAX).collect() };
        let same = |note: &&mut Note| note.what == what && note.to_do == to_do && note.in_place == in_place;
        if let Some(note) = self.all.iter_mut().find(same) {
            if !note.places.contains(&place) && note.places.len() < NOTES_MAX {
                note.places.push(place);
            }
        } else if self.all.iter().filter(|note| note.to_do == to_do).count() < NOTES_MAX {
            self.all.push(Note { places: vec![place], what, to_do, in_place });
        }
    }

    /// Those to act on first, each kind in the order of the file.
    pub(crate) fn into_sorted(self) -> Vec<Note> {
        let mut all = self.all;
        all.iter_mut().for_each(|note| note.places.sort());
        all.sort_by_key(|note| {
            (!note.to_do, note.places.first().map(|place| (place.file.clone(), place.line)))
        });
        all
    }
}
