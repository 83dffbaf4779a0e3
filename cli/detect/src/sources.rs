//! Reads a program's source files, for the names of the variables that it takes from its environment.

use crate::folder::Folder;
use std::collections::{BTreeSet, VecDeque};

const EXTENSIONS: &[&str] =
    &["py", "js", "cjs", "mjs", "ts", "go", "rb", "php", "rs", "prisma", "yml", "properties"];
/// Folders of dependencies, of results, and of code that does not run in production.
const SKIPPED: &[&str] = &[
    "node_modules",
    "vendor",
    "venv",
    "target",
    "dist",
    "build",
    "public",
    "static",
    "assets",
    "templates",
    "docs",
    "examples",
    "test",
    "tests",
    "__tests__",
    "spec",
    "e2e",
];
/// Maximum entries that are looked at. Settings are near the top, which comes first.
const ENTRIES_MAX: usize = 2_000;
/// Larger files are generated.
const FILE_BYTES_MAX: usize = 128 * 1024;
/// Maximum length of the expression before a name that is looked at.
const CALLEE_BYTES_MAX: usize = 48;

/// The texts of a program's source files.
pub(crate) struct Sources(Vec<String>);

impl Sources {
    pub(crate) fn read(folder: &Folder<'_>) -> Self {
        let (mut folders, mut texts, mut left) = (VecDeque::from([folder.clone()]), Vec::new(), ENTRIES_MAX);
        while let Some(folder) = folders.pop_front().filter(|_| left > 0) {
            for name in folder.names().into_iter().take(left) {
                left -= 1;
                match name.rsplit_once('.') {
                    None if !SKIPPED.contains(&name.as_str()) => folders.push_back(folder.below(&name)),
                    Some((stem, extension)) if EXTENSIONS.contains(&extension) && is_for_production(stem) => {
                        texts.extend(folder.read(&name).filter(|text| text.len() <= FILE_BYTES_MAX));
                    }
                    _ => {}
                }
            }
        }
        Self(texts)
    }

    pub(crate) fn contain(&self, text: &str) -> bool {
        self.0.iter().any(|code| code.contains(text))
    }

    /// The names that follow a text.
    pub(crate) fn names_after<'a>(&'a self, text: &'a str) -> impl Iterator<Item = &'a str> {
        let rests = self.0.iter().flat_map(move |code| code.split(text).skip(1));
        rests.filter_map(|rest| rest.split(|char| !is_word(char)).next().filter(|name| !name.is_empty()))
    }

    pub(crate) fn variables(&self) -> BTreeSet<String> {
        self.0.iter().flat_map(|code| variables(code)).collect()
    }
}

fn is_for_production(stem: &str) -> bool {
    !stem.split(['.', '_', '-']).any(|word| ["test", "tests", "spec", "conftest", "compose"].contains(&word))
}

/// The variables that one file reads. It may find a name too many, so callers act only on names that they know.
pub(crate) fn variables(code: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for line in
        code.lines().filter(|line| !["#", "//", "*"].iter().any(|sign| line.trim_start().starts_with(sign)))
    {
        names
            .extend(constants(line).filter(|(at, _)| is_read(&line[..*at])).map(|(_, name)| name.to_owned()));
    }
    // `const { A, B } = process.env`
    let lists = code.split_inclusive("= process.env").filter_map(|before| {
        before.strip_suffix("= process.env")?.trim_end().strip_suffix('}')?.rsplit('{').next()
    });
    names.extend(lists.flat_map(constants).map(|(_, name)| name.to_owned()));
    // Each field of Pydantic's settings is a variable.
    for class in code.split("(BaseSettings):").skip(1) {
        let body = class.lines().skip(1).take_while(|line| line.is_empty() || line.starts_with([' ', '\t']));
        let fields = body.filter_map(|line| Some(line.split_once(':')?.0.trim()));
        names.extend(fields.filter(|name| name.chars().all(is_word)).map(str::to_ascii_uppercase));
    }
    names
}

fn is_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

/// The words in upper case, with their positions.
fn constants(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let parts = text.split_inclusive(|char| !is_word(char)).scan(0, |start, part| {
        let at = std::mem::replace(start, *start + part.len());
        Some((at, part.trim_end_matches(|char| !is_word(char))))
    });
    parts.filter(|(_, word)| {
        word.starts_with(|char: char| char.is_ascii_uppercase())
            && !word.contains(|char: char| char.is_lowercase())
    })
}

/// Whether the text before a name takes it from the environment, as `process.env.` and `os.getenv("` do.
fn is_read(before: &str) -> bool {
    let Some(rest) = before.strip_suffix(['"', '\'']).map(str::trim_end) else {
        return before.ends_with("env.");
    };
    let Some(callee) = rest.strip_suffix(['(', '[', ':']) else { return false };
    let tail = callee
        .bytes()
        .rev()
        .take(CALLEE_BYTES_MAX)
        .take_while(|byte| byte.is_ascii_graphic() && !b"(=,".contains(byte));
    let callee = callee[callee.len() - tail.count()..].to_ascii_lowercase();
    // Flask's `app.config["NAME"]` is a setting, and `config("NAME")` a variable.
    let is_library =
        !rest.ends_with('[') && ["config", "viper", "mapstructure"].iter().any(|name| callee.contains(name));
    callee.contains("env") || is_library
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Files;

    #[test]
    fn variables_are_found_as_each_language_reads_them() {
        for code in [
            "x = process.env.A_1 || 'B'",
            "const {\n  A_1,\n} = process.env;",
            "é = os.environ.get('A_1', 'B')",
            "x = os.environ[\"A_1\"]",
            "app.config['B'] = config('A_1')",
            "class S(BaseSettings):\n    a_1: str = 'B'\n\n    class Config:\n        pass\nb: int",
            "os.Getenv(\"A_1\") + fmt.Sprint(\"B\")",
            "Host string `mapstructure:\"A_1\"`",
            "<%= ENV.fetch(\"A_1\") %>",
            "this.configService.get<string>('A_1')\n// process.env.B",
        ] {
            assert_eq!(Vec::from_iter(variables(code)), ["A_1"], "{code}");
        }
    }

    #[test]
    fn tests_and_dependencies_are_not_read() {
        let files = Files(&[
            ("src/db/pool.js", "process.env.A"),
            ("src/pool.test.js", "process.env.B"),
            ("node_modules/a/index.js", "process.env.C"),
        ]);
        assert_eq!(Vec::from_iter(Sources::read(&Folder::root(&files)).variables()), ["A"]);
    }
}
