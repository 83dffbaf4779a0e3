//! The version of a runtime that a repository names.

use crate::folder::Folder;
use atoll_model::runtime::{Runtime, dotted};

/// Which versions a repository accepts. Patch levels are dropped: hosts get those as security updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Version {
    /// As `build.runtime` has it.
    pub(crate) required: String,
    /// One of them, for an image's tag.
    pub(crate) tag: String,
}

impl Version {
    /// The version of a tool that refuses all others. `None` if the text is a range.
    pub(crate) fn exact(text: &str) -> Option<Self> {
        let version =
            Some(dotted(&numbers(text))).filter(|version| !version.is_empty() && version == text)?;
        Some(Self { required: version.clone(), tag: version })
    }
}

/// How a language numbers its releases.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Releases {
    /// See [`Runtime::default_release`].
    default: &'static [u32],
}

impl Releases {
    pub(crate) const fn of(runtime: Runtime) -> Self {
        Self { default: runtime.default_release }
    }

    /// The first of these texts that names a version, or any version.
    pub(crate) fn named(self, texts: impl IntoIterator<Item = Option<String>>) -> Version {
        let named = texts.into_iter().flatten().find_map(|text| self.parse(&text));
        named.unwrap_or_else(|| Version { required: "*".to_owned(), tag: dotted(self.default) })
    }

    /// Reads `3.12.1`, `v20`, `20.x`, `^3.10`, `~=3.11.0`, `>=3.9,<3.12` and `18 || 20`.
    fn parse(self, text: &str) -> Option<Version> {
        let text = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'))?;
        let start = text.find(|char: char| char.is_ascii_digit())?;
        let (operator, numbers) = (text[..start].trim(), numbers(&text[start..]));
        let release = |numbers: &[u32]| numbers.iter().copied().take(self.default.len()).collect::<Vec<_>>();
        let lowest = release(&numbers);
        if lowest.is_empty() || operator.starts_with(['<', '!']) {
            return None;
        }
        let is_open = match operator {
            ">=" | ">" => true,
            "^" => self.default.len() > 1,
            "~=" | "~>" => numbers.len() <= self.default.len(),
            _ => lowest.len() < self.default.len(),
        };
        if !is_open && !text.contains('|') {
            return Some(Version { required: dotted(&lowest), tag: dotted(&lowest) });
        }
        let limit = text.rsplit_once('<').map(|(_, limit)| {
            (
                if limit.starts_with('=') { "<=" } else { "<" },
                self::numbers(limit.trim_start_matches(['=', ' '])),
            )
        });
        let limit = limit.filter(|(_, numbers)| !numbers.is_empty());
        let allows_default = limit.as_ref().map_or(is_open, |(_, limit)| self.default < &release(limit)[..]);
        let tag = if allows_default { self.default.max(&lowest[..]) } else { &lowest[..] };
        let limit =
            limit.map(|(operator, limit)| format!(", {operator}{}", dotted(&limit))).unwrap_or_default();
        Some(Version { required: format!(">={}{limit}", dotted(&lowest)), tag: dotted(tag) })
    }
}

/// A tool's version in `mise.toml`, or in `.tool-versions`, the file of asdf.
pub(crate) fn of_tool(folder: &Folder<'_>, tool: &str) -> Option<String> {
    let of_mise = |name| {
        let key = if tool == "nodejs" { "node" } else { tool };
        Some(folder.read_toml(name)?.get("tools")?.get(key)?.as_str()?.to_owned())
    };
    if let Some(version) = ["mise.toml", ".mise.toml"].into_iter().find_map(of_mise) {
        return Some(version);
    }
    let text = folder.read(".tool-versions")?;
    text.lines().find_map(|line| Some(line.strip_prefix(tool)?.strip_prefix([' ', '\t'])?.to_owned()))
}

pub(crate) fn numbers(text: &str) -> Vec<u32> {
    let end = text.find(|char: char| !char.is_ascii_digit() && char != '.').unwrap_or(text.len());
    text[..end].split('.').map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_each_tool_writes_them() {
        let (python, node) = (Releases { default: &[3, 12] }, Releases { default: &[22] });
        for (releases, text, required, tag) in [
            (python, "python-3.10.2\r\n", "3.10", "3.10"),
            (python, "# pinned\n3.14", "3.14", "3.14"),
            (python, "3", ">=3", "3.12"),
            (python, "^3.10", ">=3.10", "3.12"),
            (python, ">=3.13", ">=3.13", "3.13"),
            (python, ">=3.9,<3.12", ">=3.9, <3.12", "3.9"),
            (python, ">= 3.9, < 4", ">=3.9, <4", "3.12"),
            (python, "~=3.11.0", "3.11", "3.11"),
            (python, "==3.11.*", "3.11", "3.11"),
            (python, "system", "*", "3.12"),
            (node, "v20.11.0", "20", "20"),
            (node, "^18.17", "18", "18"),
            (node, "20.x || 22.x", ">=20", "20"),
            (node, "lts/*", "*", "22"),
            (node, "99999999999", "*", "22"),
        ] {
            let version = releases.named([Some(text.to_owned())]);
            assert_eq!((&version.required[..], &version.tag[..]), (required, tag), "{text}");
        }
    }
}
