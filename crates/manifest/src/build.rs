//! Parses `build` of a service.

use super::error::Problems;
use super::section::Section;
use std::collections::BTreeMap;

pub(super) const KEYS: &[&str] = &["context", "dockerfile", "args", "target"];
const ARGUMENTS_MAX: usize = 256;

/// How the deploying client builds a service's image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// The folder that the build can copy from, relative to the manifest's. Without [`Self::dockerfile`], it can be a
    /// Dockerfile instead, whose folder is then the context.
    pub context: String,
    /// The Dockerfile, relative to the context.
    pub dockerfile: Option<String>,
    /// Values for the Dockerfile's `ARG` instructions.
    pub args: BTreeMap<String, String>,
    /// The stage to build instead of the last one.
    pub target: Option<String>,
}

/// Reads `build = "PATH"`, or the table.
pub(super) fn read(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Build> {
    if !service.is_absent_or_table("build") {
        return service.string("build", problems).map(|(context, _)| Build { context, ..Build::default() });
    }
    let table = service.table("build", problems)?;
    table.check_keys(KEYS, problems);
    let mut text = |key: &str| {
        let (text, at) = table.string(key, problems)?;
        if text.is_empty() {
            problems.add(at, &table.path_of(key), "it is empty; leave it out");
        }
        Some(text)
    };
    let (context, dockerfile, target) = (text("context"), text("dockerfile"), text("target"));
    let args = table.table("args", problems).map(|args| read_args(&args, problems)).unwrap_or_default();
    Some(Build { context: context.unwrap_or_else(|| ".".to_owned()), dockerfile, args, target })
}

fn read_args(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<String, String> {
    if table.len() > ARGUMENTS_MAX {
        problems.add(table.span(), table.path(), format!("a build has at most {ARGUMENTS_MAX} arguments"));
        return BTreeMap::new();
    }
    let argument = |(name, at): (&str, _)| {
        if name.is_empty() || name.contains(|char: char| char == '=' || char.is_control()) {
            problems.add(at, &table.path_of(name), "the name of an argument can't be empty or contain `=`");
            return None;
        }
        let (value, at) = table.string(name, problems)?;
        if value.contains("${secret:") {
            let what = "a build runs on the deploying machine, which can't read the platform's secrets";
            problems.add(at, &table.path_of(name), what);
        }
        Some((name.to_owned(), value))
    };
    table.keys_with_spans().filter_map(argument).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn build(value: &str) -> Result<Build, String> {
        let text =
            format!("manifest = 1\napp = \"shop\"\nregions.fra.min = 1\n[service.web]\nbuild = {value}\n");
        match crate::parse(&text, "atoll.toml", Path::new("/")) {
            Ok(manifest) => Ok(manifest.builds.into_values().next().unwrap()),
            Err(errors) => Err(errors[0].to_string()),
        }
    }

    #[test]
    fn a_build_is_a_path_or_a_table() {
        assert_eq!(build("{}"), build("\".\""));
        let read = build(r#"{ context = "a", dockerfile = "b/File", args = { V = "$1" }, target = "c" }"#);
        let expected = Build {
            context: "a".to_owned(),
            dockerfile: Some("b/File".to_owned()),
            args: [("V".to_owned(), "$1".to_owned())].into(),
            target: Some("c".to_owned()),
        };
        assert_eq!(read, Ok(expected));
    }

    #[test]
    fn faults_name_their_key() {
        for (value, error) in [
            ("1", "service.web.build: expected a string"),
            (r#"{ dockerfil = "a" }"#, "did you mean `dockerfile`"),
            (r#"{ target = "" }"#, "build.target: it is empty"),
            ("{ args = { A = 1 } }", "build.args.A: expected a string"),
            (r#"{ args = { "A=B" = "c" } }"#, "contain `=`"),
            (r#"{ args = { A = "${secret:a}" } }"#, "can't read the platform's secrets"),
        ] {
            let found = build(value).unwrap_err();
            assert!(found.contains(error), "{value}: {found}");
        }
    }
}
