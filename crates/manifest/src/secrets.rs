//! Parses `[secrets]`: the secrets that control generates for the app.

use super::error::Problems;
use super::section::Section;
use atoll_model::secret::GeneratedSecret;
use atoll_model::{SecretName, ServiceName, ServiceSpec};
use std::collections::BTreeMap;

const KEYS: &[&str] = &["generate", "length"];

pub(super) fn read(
    root: &Section<'_, '_>,
    services: &BTreeMap<ServiceName, ServiceSpec>,
    problems: &mut Problems<'_>,
) -> BTreeMap<SecretName, GeneratedSecret> {
    let mut secrets = BTreeMap::new();
    // A service with an error is left out of `services`, and with it what it uses.
    let knows_all_users = problems.is_empty();
    let Some(section) = root.table("secrets", problems) else { return secrets };
    let is_used =
        |name: &SecretName| services.values().any(|spec| spec.variable_secrets().any(|used| used == name));
    for (key, at) in section.keys_with_spans() {
        let path = section.path_of(key);
        match key.parse::<SecretName>() {
            Err(error) => problems.add(at, &path, error.to_string()),
            Ok(name) if knows_all_users && !is_used(&name) => {
                let what = format!("no variable uses it: write `${{secret:{name}}}` in a value under `env`");
                problems.add(at, &path, what);
            }
            Ok(name) => secrets.extend(read_one(&section, key, problems).map(|secret| (name, secret))),
        }
    }
    secrets
}

/// Parses `{ generate = true, length = 64 }`.
fn read_one(section: &Section<'_, '_>, name: &str, problems: &mut Problems<'_>) -> Option<GeneratedSecret> {
    // Anything else may be the secret's value, which an error must not repeat.
    let declared = section.get(name)?.get_ref().as_table().and_then(|table| table.get("generate"));
    if declared.and_then(|generate| generate.get_ref().as_bool()) != Some(true) {
        let what =
            format!("expected `{{ generate = true }}`; `atoll secrets set {name}` sets a value of your own");
        problems.add(section.span_of(name)?, &section.path_of(name), what);
        return None;
    }
    let table = section.table(name, problems)?;
    table.check_keys(KEYS, problems);
    let (least, most) = GeneratedSecret::LENGTH.into_inner();
    let length = table.integer("length", least, most, problems);
    Some(GeneratedSecret { length: length.map_or(GeneratedSecret::LENGTH_DEFAULT, |(length, _)| length) })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::path::Path;

    fn lengths(line: &str) -> Result<Vec<u32>, String> {
        let text = format!(
            "manifest = 1\napp = \"shop\"\n[secrets]\n{line}\n[regions]\nfra = {{ min = 1 }}\n\
             [service.web]\nrun = [\"./web\"]\nenv.A = \"${{secret:key}}\"\n"
        );
        let manifest = crate::parse(&text, "atoll.toml", Path::new("/")).map_err(|all| all[0].to_string())?;
        Ok(manifest.compile().generated_secrets.values().map(|secret| secret.length).collect())
    }

    #[test]
    fn a_declaration_is_read_or_refused_with_its_line() {
        assert_eq!(lengths("key = { generate = true }").unwrap(), [32]);
        assert_eq!(lengths("key = { generate = true, length = 64 }").unwrap(), [64]);
        for (line, expected) in [
            ("key = \"hunter2\"", "atoll secrets set key"),
            ("key = { generate = false }", "generate = true"),
            ("key = { generate = true, length = 4 }", "from 16 to 256"),
            ("other = { generate = true }", "no variable uses it"),
        ] {
            let error = lengths(line).unwrap_err();
            assert!(error.starts_with("atoll.toml:4:") && error.contains(expected), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
