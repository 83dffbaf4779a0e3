//! Reads a program's source files, for the names of the variables that it takes from its environment.

use std::collections::BTreeSet;

const EXTENSIONS: &[&str] =
    &["py", "js", "cjs", "mjs", "ts", "go", "rb", "php", "rs", "prisma", "yml", "properties"];
/// Folders of dependencies, of results, and of code that does not run in production.
pub(crate) const SKIPPED: &[&str] = &[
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
/// Larger files are generated.
const FILE_BYTES_MAX: usize = 128 * 1024;
/// Maximum length of the expression before a name that is looked at.
const CALLEE_BYTES_MAX: usize = 48;

/// The paths and texts of a program's source files.
pub(crate) struct Sources(Vec<(String, String)>);

impl Sources {
    pub(crate) fn read(paths: Vec<String>, read: impl Fn(&str) -> Option<String>) -> Self {
        let is_source = |path: &String| {
            let name = path.rsplit('/').next().and_then(|name| name.rsplit_once('.'));
            name.is_some_and(|(stem, extension)| EXTENSIONS.contains(&extension) && is_for_production(stem))
        };
        let files = paths.into_iter().filter(is_source).filter_map(|path| {
            let text = read(&path).filter(|text| text.len() <= FILE_BYTES_MAX)?;
            Some((path, text))
        });
        Self(files.collect())
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(path, code)| (path.as_str(), code.as_str()))
    }

    pub(crate) fn contain(&self, text: &str) -> bool {
        self.files().any(|(_, code)| code.contains(text))
    }

    /// The names that follow a text.
    pub(crate) fn names_after<'a>(&'a self, text: &'a str) -> impl Iterator<Item = &'a str> {
        let rests = self.files().flat_map(move |(_, code)| code.split(text).skip(1));
        rests.filter_map(|rest| rest.split(|char| !is_word(char)).next().filter(|name| !name.is_empty()))
    }

    pub(crate) fn variables(&self) -> BTreeSet<String> {
        self.files().flat_map(|(_, code)| variables(code)).collect()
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
    names.extend(settings_fields(code).map(|(name, _)| name));
    names
}

/// The variables that are fields of Pydantic's settings, and whether each lacks a default.
pub(crate) fn settings_fields(code: &str) -> impl Iterator<Item = (String, bool)> {
    let bodies = code.split("(BaseSettings):").skip(1).flat_map(|class| {
        class.lines().skip(1).take_while(|line| line.is_empty() || line.starts_with([' ', '\t']))
    });
    let fields =
        bodies.filter_map(|line| line.split_once(':')).filter(|(name, _)| name.trim().chars().all(is_word));
    fields.map(|(name, rest)| {
        // Deeper lines belong to a method or a docstring.
        let is_field = name.len() - name.trim_start().len() <= 4 && !name.trim().is_empty();
        let is_required = is_field && ["str", "int", "bool", "SecretStr"].contains(&rest.trim());
        (name.trim().to_ascii_uppercase(), is_required)
    })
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
    use crate::folder::Folder;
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
        assert_eq!(Vec::from_iter(Folder::root(&files).sources().variables()), ["A"]);
    }
}
