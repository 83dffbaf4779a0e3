//! Expresses BuildKit's syntax in that of the host's builder, where the result is the same, and refuses the rest by name.

use atoll_bundle::Digest;
use atoll_model::build::has_bind_mount;
use atoll_model::dockerfile::{self, Instruction, unquoted, words};
use atoll_model::variable::is_variable;
use std::collections::BTreeMap;

const NEWER_BUILDER: &str =
    "have the operator repeat `atoll setup` or `atoll nodes add`, which install a newer builder";

/// The syntax that a builder understands.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dialect {
    /// The version that `atoll setup` installs.
    Buildah,
    /// With its major and minor version.
    Podman((u32, u32)),
}

impl Dialect {
    fn is_before(self, podman: (u32, u32)) -> bool {
        matches!(self, Self::Podman(version) if version < podman)
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "line {line} of the Dockerfile: the host's builder does not support {feature}: {remedy}, or deploy with --local-build"
)]
pub(super) struct UnsupportedSyntax {
    line: usize,
    feature: &'static str,
    remedy: &'static str,
}

/// The error has the feature and the remedy.
type Lowered<T> = Result<T, (&'static str, &'static str)>;

/// Returns the Dockerfile for the builder. Instructions that need no change keep their text.
pub(super) fn lower(
    text: &str,
    dialect: Dialect,
    job: &str,
    arguments: &BTreeMap<String, String>,
) -> Result<String, UnsupportedSyntax> {
    let (mut declarations, mut is_in_stage) = (Digest::of(b""), false);
    let (mut output, mut stages) = (String::new(), Stages::default());
    for original in dockerfile::parse(text) {
        let mut instruction = original.clone();
        stages.follow(&instruction);
        stages.lower_names(&mut instruction);
        let result = match original.keyword.as_str() {
            "COPY" | "ADD" => lower_copy(&mut instruction, dialect),
            "RUN" => lower_run(&mut instruction, dialect, stages.working_dir.as_deref()),
            _ => Ok(()),
        };
        result.map_err(|(feature, remedy)| UnsupportedSyntax { line: original.line, feature, remedy })?;
        // Both builders miss some changes of mounted files, so a cached step would keep old sources.
        if original.flags.iter().any(|flag| has_bind_mount(flag)) {
            output += &format!("ARG ATOLL_NO_CACHE={job}\n");
        }
        if instruction == original {
            output += &original.source;
        } else {
            let flags: String = instruction.flags.iter().flat_map(|flag| [flag, " "]).collect();
            output += &format!("{} {flags}{}", instruction.keyword, instruction.text_after_flags());
        }
        is_in_stage |= original.keyword == "FROM";
        // Both builders leave an argument's value out of the cache key of every step but `RUN`. Its name is in the key.
        if original.keyword == "ARG" {
            let values = words(&original.arguments).map(|word| arguments.get(word.split('=').next()?));
            let inputs = serde_json::json!([declarations, original.arguments, Vec::from_iter(values)]);
            declarations = Digest::of(inputs.to_string().as_bytes());
            if is_in_stage {
                output += &format!("\nARG ATOLL_ARGUMENTS_{:.16}=1\n", declarations.to_string());
            }
        }
    }
    Ok(output)
}

/// The working directories of the stages, as far as the Dockerfile itself sets them.
#[derive(Default)]
struct Stages {
    name: String,
    working_dir: Option<String>,
    earlier: BTreeMap<String, Option<String>>,
}

impl Stages {
    /// Puts the names of stages in lower case. BuildKit ignores their case, and buildah would pull an image of that name.
    fn lower_names(&self, instruction: &mut Instruction) {
        let lowered = |word: &str| {
            let name = word.rsplit_once("from=").map_or(word, |(_, name)| name).to_lowercase();
            if self.earlier.contains_key(&name) || name == self.name {
                word.to_lowercase()
            } else {
                word.to_owned()
            }
        };
        if instruction.keyword == "FROM" {
            instruction.arguments = Vec::from_iter(words(&instruction.arguments).map(lowered)).join(" ");
        }
        for flag in &mut instruction.flags {
            *flag = Vec::from_iter(flag.split(',').map(lowered)).join(",");
        }
    }

    fn follow(&mut self, instruction: &Instruction) {
        const PATH_BYTES_MAX: usize = 4_096;
        if instruction.keyword == "FROM" {
            let mut names = words(&instruction.arguments).map(str::to_lowercase);
            self.earlier.insert(std::mem::take(&mut self.name), self.working_dir.take());
            self.working_dir = names.next().and_then(|base| self.earlier.get(&base)?.clone());
            self.name = names.nth(1).unwrap_or_default();
        } else if instruction.keyword == "WORKDIR" {
            let path = absolute(self.working_dir.as_deref(), &unquoted(&instruction.arguments));
            self.working_dir = path.filter(|path| path.len() <= PATH_BYTES_MAX);
        }
    }
}

fn absolute(working_dir: Option<&str>, path: &str) -> Option<String> {
    match path.starts_with(['/', '$']) {
        true => Some(path.to_owned()),
        false => Some(format!("{}/{path}", working_dir?.trim_end_matches('/'))),
    }
}

fn lower_copy(copy: &mut Instruction, dialect: Dialect) -> Lowered<()> {
    if !copy.heredocs.is_empty() && dialect.is_before((4, 8)) {
        return Err(("a heredoc in `COPY`", NEWER_BUILDER));
    }
    // Buildah would keep the backslash of `\$`.
    for heredoc in copy.heredocs.iter_mut().filter(|heredoc| !heredoc.is_quoted) {
        let parts = heredoc.body.split(r"\\").map(|part| part.replace(r"\$", "${ATOLL_UNSET:-$}"));
        heredoc.body = Vec::from_iter(parts).join(r"\\");
    }
    let has = |name: &str| copy.flags.iter().any(|flag| flag.starts_with(name));
    let mut flags = Vec::new();
    for flag in &copy.flags {
        match flag.split_once('=').unwrap_or((flag, "")) {
            // It only lets BuildKit reuse more layers.
            ("--link", _) => {}
            ("--parents", _) if dialect.is_before((5, 5)) => return Err(("`COPY --parents`", NEWER_BUILDER)),
            ("--exclude", _) if dialect.is_before((5, 0)) => return Err(("`COPY --exclude`", NEWER_BUILDER)),
            ("--exclude", pattern) if !has("--parents") => flags.extend(excludes(copy, &unquoted(pattern))),
            ("--chmod", mode) if mode.contains(['+', '-', '=']) && !mode.contains('$') => {
                let mode = octal_mode(&unquoted(mode), copy.keyword == "COPY" && !has("--from"))?;
                flags.extend(mode.map(|mode| format!("--chmod={mode:04o}")));
            }
            _ => flags.push(flag.clone()),
        }
    }
    copy.flags = flags;
    Ok(())
}

/// BuildKit matches a pattern below each source, and buildah below the context, where it would exclude nothing.
fn excludes(copy: &Instruction, pattern: &str) -> Vec<String> {
    let mut sources = copy.json_arguments().unwrap_or_else(|| words(&copy.arguments).map(unquoted).collect());
    sources.pop();
    let (negation, pattern) = pattern.strip_prefix('!').map_or(("", pattern), |pattern| ("!", pattern));
    let mut flags = Vec::new();
    for source in &sources {
        let mut parts: Vec<&str> = source.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        let mut add = |parts: &[&str]| {
            flags.push(format!("--exclude=\"{negation}{}\"", [parts, &[pattern]].concat().join("/")))
        };
        add(&parts);
        if parts.pop().is_some_and(|name| name.contains(['*', '?', '['])) {
            add(&parts);
        }
    }
    flags
}

/// The octal mode with the effect of a symbolic one; `None` if it has no effect.
fn octal_mode(symbolic: &str, is_from_context: bool) -> Lowered<Option<u32>> {
    // A bundle's files and folders have no other modes.
    let before = if is_from_context { [0o644, 0o755] } else { [0, 0o777] };
    match before.map(|mode| symbolic.split(',').try_fold(mode, apply_clause)) {
        [Some(first), Some(second)] if first == second => Ok(Some(first)),
        after if after == before.map(Some) => Ok(None),
        _ => Err(("this symbolic `--chmod`", "write the mode in octal, such as `--chmod=755`")),
    }
}

fn apply_clause(mode: u32, clause: &str) -> Option<u32> {
    let bits = |letters: &str, table: [(char, u32); 4]| {
        letters
            .chars()
            .try_fold(0, |all, letter| Some(all | table.iter().find(|(known, _)| *known == letter)?.1))
    };
    let (classes, permissions) = clause.split_once(['+', '-', '='])?;
    let classes = bits(
        if classes.is_empty() { "a" } else { classes },
        [('u', 0o700), ('g', 0o70), ('o', 0o7), ('a', 0o777)],
    )?;
    let search = if mode & 0o111 == 0 { 0 } else { 0o111 };
    let changed = classes & bits(permissions, [('r', 0o444), ('w', 0o222), ('x', 0o111), ('X', search)])?;
    Some(match () {
        () if clause.contains('+') => mode | changed,
        () if clause.contains('-') => mode & !changed,
        () => mode & !classes | changed,
    })
}

fn lower_run(run: &mut Instruction, dialect: Dialect, working_dir: Option<&str>) -> Lowered<()> {
    let (mut flags, mut exports) = (Vec::new(), String::new());
    for flag in std::mem::take(&mut run.flags) {
        match unquoted(&flag).split_once('=').unwrap_or_default() {
            // The job's network is the only one.
            ("--network", "default" | "host") | ("--security", "sandbox") => {}
            ("--network", _) if dialect.is_before((4, 4)) => {
                return Err(("`RUN --network=none`", NEWER_BUILDER));
            }
            ("--security", _) => {
                return Err(("`RUN --security=insecure`", "remove it, since no step is privileged"));
            }
            ("--device", _) => return Err(("`RUN --device`", "remove it, since no step gets devices")),
            ("--mount", text) => {
                let mut options: Vec<String> = text.split(',').map(str::to_owned).collect();
                if let Some((mount, export)) = secret_variable(&mut options)? {
                    flags.push(mount);
                    exports += &export;
                }
                if dialect.is_before((4, 4)) {
                    make_target_absolute(&mut options, working_dir)?;
                }
                match options.join(",") {
                    same if same == text => flags.push(flag),
                    changed => flags.extend((!changed.is_empty()).then(|| format!("--mount=\"{changed}\""))),
                }
            }
            _ => flags.push(flag),
        }
    }
    run.flags = flags;
    if !exports.is_empty() && run.json_arguments().is_some() {
        return Err(("a secret with `env=` in the exec form of `RUN`", "use the shell form"));
    }
    if !run.heredocs.is_empty() && (!exports.is_empty() || dialect.is_before((4, 8))) {
        inline_heredocs(run)?;
    }
    run.arguments.insert_str(0, &exports);
    Ok(())
}

fn target(option: &str) -> Option<&str> {
    ["target=", "dst=", "destination="].iter().find_map(|name| option.strip_prefix(name))
}

fn make_target_absolute(options: &mut [String], working_dir: Option<&str>) -> Lowered<()> {
    for option in options {
        if let Some(path) = target(option).filter(|path| !path.starts_with(['/', '$'])) {
            let path = absolute(working_dir, path)
                .ok_or(("a relative `target` of a mount", "put a `WORKDIR` before it"))?;
            *option = format!("target={path}");
        }
    }
    Ok(())
}

/// Takes `env=` out of a secret's options. Returns a mount that every user can read, and the command that exports it.
fn secret_variable(options: &mut Vec<String>) -> Lowered<Option<(String, String)>> {
    let value = |name: &str| options.iter().find_map(|option| option.strip_prefix(name));
    let Some(name) = value("env=").filter(|_| value("type=") == Some("secret")) else { return Ok(None) };
    let id = value("id=").filter(|_| is_variable(name));
    let id =
        id.ok_or(("this secret with `env=`", "give it an `id`, and a variable of letters, digits and `_`"))?;
    let (file, required) =
        (format!("/run/secrets/.env-{name}"), matches!(value("required"), Some("" | "=true")));
    let mount = format!("--mount=type=secret,id={id},target={file},mode=0444,required={required}");
    let export = format!("if [ -e {file} ]; then export {name}=\"$(cat {file})\"; fi; ");
    let has_file = options.iter().any(|option| target(option).is_some());
    options.retain(|option| has_file && !option.starts_with("env="));
    Ok(Some((mount, export)))
}

/// Puts the script on one line, for the stage's own `SHELL`.
fn inline_heredocs(run: &mut Instruction) -> Lowered<()> {
    let script = match &run.heredocs[..] {
        [only] if words(&run.arguments).count() == 1 => only.body.clone(),
        _ => run.text_after_flags(),
    };
    if script.starts_with("#!") {
        return Err(("this heredoc with `#!`", "name the program instead, as in `RUN python3 <<END`"));
    }
    let escapes = [("\\", r"\\"), ("\n", r"\n"), ("\r", r"\r"), ("'", r"\0047"), ("<", r"\0074")];
    let script = escapes.iter().fold(script, |script, (from, to)| script.replace(from, to));
    run.arguments = format!("eval \"$(printf %b '{script}')\"");
    run.heredocs.clear();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Dialect = Dialect::Podman((4, 3));

    #[test]
    fn flags_get_their_equivalents() {
        for (text, expected) in [
            ("COPY --link --chmod=+x a /a", "COPY --chmod=0755 a /a"),
            ("COPY --chmod=u=rwX,go=rX . .", "COPY . ."),
            ("COPY --from=a --chmod=a=r,u+w b c", "COPY --from=a --chmod=0644 b c"),
            ("COPY --exclude=*.md ./docs/ . /", r#"COPY --exclude="docs/*.md" --exclude="*.md" ./docs/ . /"#),
            ("RUN --mount=from=a,target=/a make", "ARG ATOLL_NO_CACHE=1\nRUN --mount=from=a,target=/a make"),
            (
                "FROM a:B AS Base\nFROM BASE\nCOPY --from=Base A B",
                "FROM a:B AS base\nFROM base\nCOPY --from=base A B",
            ),
            ("RUN --network=host make", "RUN make"),
            ("RUN <<E\nCOPY --link a b\nE", "RUN <<E\nCOPY --link a b\nE"),
        ] {
            assert_eq!(lower(text, Dialect::Buildah, "1", &BTreeMap::new()).unwrap().trim_end(), expected);
        }
        let stages = "FROM a AS Base\nWORKDIR /app\nFROM b\nFROM base\nWORKDIR src\nRUN --mount=dst=x make";
        assert!(
            lower(stages, OLD, "1", &BTreeMap::new())
                .unwrap()
                .ends_with("RUN --mount=\"target=/app/src/x\" make\n")
        );
    }

    #[test]
    fn the_value_of_an_argument_is_in_the_cache_key() {
        let key = |global: &str, arguments: &[(&str, &str)]| {
            let arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let text = format!("ARG V={global}\nFROM a\nARG V");
            lower(&text, Dialect::Buildah, "1", &arguments.collect()).unwrap().replace(&text, "")
        };
        let plain = key("1", &[]);
        assert!(
            plain.starts_with("\nARG ATOLL_ARGUMENTS_") && plain == key("1", &[("OTHER", "a")]),
            "{plain}"
        );
        assert!(plain != key("2", &[]) && plain != key("1", &[("V", "2")]));
    }

    #[test]
    fn the_rest_is_refused_with_its_line_and_its_name() {
        for (text, name) in [
            ("COPY --parents a/b /", "--parents"),
            ("COPY <<E /a\nb\nE", "heredoc"),
            ("COPY --from=a --chmod=+x b /", "--chmod"),
            ("RUN --mount=target=. make", "WORKDIR"),
            ("RUN --security=insecure make", "--security"),
            ("RUN --mount=type=secret,id=a,env=A [\"make\"]", "shell form"),
        ] {
            let error =
                lower(&format!("FROM a\n{text}"), OLD, "1", &BTreeMap::new()).unwrap_err().to_string();
            assert!(error.starts_with("line 2 ") && error.contains(name), "{error}");
        }
    }

    #[test]
    fn a_shell_reads_an_inlined_heredoc_as_it_was_written() {
        let body = "it's $HOME \\n 100% \\c <1 \"é\"\n\n";
        let line = lower(&format!("RUN cat <<'E' && exit 7\n{body}E\n"), OLD, "1", &BTreeMap::new()).unwrap();
        let output = std::process::Command::new("sh").args(["-c", &line["RUN ".len()..]]).output().unwrap();
        assert_eq!(
            (line.lines().count(), &output.stdout[..], output.status.code()),
            (1, body.as_bytes(), Some(7))
        );
    }
}
