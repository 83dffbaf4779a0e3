#![allow(clippy::unwrap_used, reason = "tests")]

use crate::{Manifest, ManifestError, parse};
use std::path::Path;

/// `rest` begins in line 7.
fn manifest(rest: &str) -> Result<Manifest, Vec<ManifestError>> {
    let head =
        "manifest = 1\napp = \"shop\"\n[regions]\nfra = { min = 1 }\n[service.web]\nrun = [\"./web\"]\n";
    parse(&format!("{head}{rest}"), "atoll.toml", Path::new("/"))
}

#[test]
fn only_references_make_a_template() {
    let rest = "[service.web.env]\nA = \"${HOME} $$ $${secret:a}\"\nB = \"${secret:b}:${var:PORT}\"\n\
                [env]\nA = \"${secret:replaced}\"\nB = \"replaced\"\nC = \"${var:A}\"\n";
    let manifest = manifest(rest).unwrap();
    let (name, web) = manifest.services.first_key_value().unwrap();
    assert_eq!(web.env, [("A".to_owned(), "${HOME} $$ ${secret:a}".to_owned())].into());
    assert_eq!(web.templates.keys().collect::<Vec<_>>(), ["B", "C"]);
    let place = |variable| manifest.variable_error(name, variable, "x").unwrap().to_string();
    assert_eq!(place("B"), "atoll.toml:9:1: service.web.env.B: x");
    assert_eq!(place("C"), "atoll.toml:13:1: env.C: x");
}

#[test]
fn wrong_references_are_refused_with_their_line() {
    for (rest, expected) in [
        ("env.A = \"${secret:a\"", "a reference is not closed"),
        ("env.A = \"${var:NOTHING}\"", "nothing sets `NOTHING`"),
        ("env.A = \"${var:A}\"", "`A` has references itself"),
        ("env = { A = \"${var:B}\", B = { secret = \"b\" } }", "write `${secret:b}`"),
        ("env.A = \"${var:PORT}\"\nport = false", "nothing sets `PORT`"),
        ("release_command = [\"x\", \"$A\"]\nenv.A = \"a${secret:a}\"", "`$A` is a secret"),
        ("release_command = [\"x\", \"${secret:a}\"]", "under `env`"),
    ] {
        let error = manifest(rest).unwrap_err()[0].to_string();
        assert!(error.starts_with("atoll.toml:7:") && error.contains(expected), "{rest}: {error}");
    }
}
