//! Finds the files of a rule set, and splits them into directives as Apache does.

use std::fs;
use std::path::{Path, PathBuf};

use super::LoadError;

const FILE_BYTES_MAX: u64 = 32 << 20;
const INCLUDE_DEPTH_MAX: usize = 16;
const SETUP: &str = "crs-setup.conf";

pub(super) struct Directive {
    file: PathBuf,
    line: usize,
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
}

impl Directive {
    pub(super) fn place(&self) -> String {
        format!("{}:{}", self.file.display(), self.line)
    }

    pub(super) fn folder(&self) -> &Path {
        self.file.parent().unwrap_or(&self.file)
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<Directive>, LoadError> {
    let mut directives = Vec::new();
    for file in files(path).map_err(|problem| LoadError::new(path.display(), problem))? {
        read_file(&file, 0, &mut directives)?;
    }
    Ok(directives)
}

pub(super) fn text(file: &Path) -> Result<String, String> {
    let metadata = fs::metadata(file).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(format!("it is no regular file of at most {} MiB; check the path", FILE_BYTES_MAX >> 20));
    }
    let bytes = fs::read(file).map_err(unreadable)?;
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err("it is in UTF-16; save it as UTF-8".into());
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').into())
}

fn unreadable(error: std::io::Error) -> String {
    format!("it can't be read: {error}; check the path and its permissions")
}

fn files(path: &Path) -> Result<Vec<PathBuf>, String> {
    if !path.is_dir() {
        return if path.to_string_lossy().contains('*') { matching(path) } else { Ok(vec![path.into()]) };
    }
    let existing = |name: &str| Some(path.join(name)).filter(|file| file.exists());
    if let Some(list) = existing("owasp-crs.load") {
        return Ok(vec![list]);
    }
    let setup = existing(SETUP).or_else(|| existing("crs-setup.conf.example"));
    let release =
        ["*.conf", "plugins/*-config.conf", "plugins/*-before.conf", "rules/*.conf", "plugins/*-after.conf"];
    let patterns = if setup.is_some() { &release[..] } else { &release[..1] };
    let mut files = Vec::from_iter(setup);
    for pattern in patterns {
        files.extend(matching(&path.join(pattern))?.into_iter().filter(|file| !file.ends_with(SETUP)));
    }
    Ok(files)
}

/// The files that a path with `*` in its last part stands for, by name.
fn matching(pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let folder = pattern.parent().filter(|folder| !folder.is_empty()).unwrap_or_else(|| Path::new("."));
    if folder.to_string_lossy().contains('*') {
        return Err("only the name of a file may have a `*`; name each folder".into());
    }
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(unreadable)?,
    };
    let wanted = pattern.file_name().unwrap_or_default().as_encoded_bytes();
    let mut files = Vec::new();
    for entry in entries {
        let name = entry.map_err(unreadable)?.file_name();
        if !name.as_encoded_bytes().starts_with(b".") && fits(wanted, name.as_encoded_bytes()) {
            files.push(folder.join(name));
        }
    }
    files.sort();
    Ok(files)
}

fn fits(pattern: &[u8], name: &[u8]) -> bool {
    match pattern {
        [] => name.is_empty(),
        [b'*', rest @ ..] => (0..=name.len()).any(|at| fits(rest, &name[at..])),
        [first, rest @ ..] => name.first() == Some(first) && fits(rest, &name[1..]),
    }
}

fn read_file(file: &Path, depth: usize, directives: &mut Vec<Directive>) -> Result<(), LoadError> {
    let text = text(file).map_err(|problem| LoadError::new(file.display(), problem))?;
    let mut lines = text.lines().zip(1..);
    while let Some((first, line)) = lines.next() {
        let mut joined = first.trim().to_owned();
        while joined.ends_with('\\') {
            joined.pop();
            joined += lines.next().map_or("", |(next, _)| next.trim_end());
        }
        if joined.trim().is_empty() || joined.starts_with('#') {
            continue;
        }
        let (name, rest) = joined.split_once([' ', '\t']).unwrap_or((&joined, ""));
        let mut directive = Directive { file: file.into(), line, name: name.into(), arguments: Vec::new() };
        let unclosed = "a quote isn't closed; close it, or end the line with `\\`";
        directive.arguments = words(rest).ok_or_else(|| LoadError::new(directive.place(), unclosed))?;
        match (name.to_ascii_lowercase().as_str(), &directive.arguments[..]) {
            (name @ ("include" | "includeoptional"), [path]) => {
                let included = included(&directive.folder().join(path), name == "include", depth);
                for file in
                    included.map_err(|why| LoadError::new(directive.place(), format!("{path}: {why}")))?
                {
                    read_file(&file, depth + 1, directives)?;
                }
            }
            _ => directives.push(directive),
        }
    }
    Ok(())
}

fn included(path: &Path, is_needed: bool, depth: usize) -> Result<Vec<PathBuf>, String> {
    if depth == INCLUDE_DEPTH_MAX {
        return Err("files include each other without end; remove this line".into());
    }
    let mut files = files(path)?;
    files.retain(|file| file.try_exists().unwrap_or(true));
    if files.is_empty() && is_needed {
        return Err("there is no such file; correct the path, or write IncludeOptional".into());
    }
    Ok(files)
}

fn words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut letters = line.chars().peekable();
    loop {
        while letters.next_if(char::is_ascii_whitespace).is_some() {}
        if letters.peek().is_none() {
            return Some(words);
        }
        let quote = letters.next_if(|letter| matches!(letter, '"' | '\''));
        let mut word = String::new();
        loop {
            match letters.next() {
                letter if letter == quote => break,
                Some(' ' | '\t') if quote.is_none() => break,
                Some('\\') => {
                    word.push(letters.next_if(|&next| next == '\\' || Some(next) == quote).unwrap_or('\\'))
                }
                letter => word.push(letter?),
            }
        }
        words.push(word);
    }
}
