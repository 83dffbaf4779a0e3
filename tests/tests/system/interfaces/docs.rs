//! The documents are complete where they promise to be.

use atoll_model::Reason;
use std::path::{Path, PathBuf};

#[test]
fn every_reason_code_has_its_page() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/reason-codes.md");
    let text = std::fs::read_to_string(path).unwrap();
    // Sentences go over several lines.
    let sentences = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for reason in Reason::ALL {
        let section =
            format!("## `{}`\n\nHTTP {}, `{}`", reason.code(), reason.status(), reason.proxy_error());
        assert!(
            text.contains(&section),
            "docs/reference/reason-codes.md has no section that begins with {section}"
        );
        assert!(
            sentences.contains(reason.text()),
            "docs/reference/reason-codes.md does not say: {}",
            reason.text()
        );
    }
}

/// Links between the documents lead to a file, and to a heading in it.
#[test]
fn links_lead_to_files() {
    let mut broken = Vec::new();
    for page in pages()
        .into_iter()
        .chain(["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root().join(name)))
    {
        for (target, anchor) in links(&page) {
            let has_anchor = || anchor.is_empty() || anchors(&target).contains(&anchor);
            if !target.exists() || !has_anchor() {
                broken.push(format!("{}: {}#{anchor}", page.display(), target.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn an_index_lists_every_page() {
    let indexes = ["docs/README.md", "docs/internals/decisions/README.md"].map(|name| root().join(name));
    let listed: Vec<_> = indexes
        .iter()
        .flat_map(|index| links(index))
        .filter_map(|(target, _)| target.canonicalize().ok())
        .collect();
    let missing: Vec<_> =
        pages().into_iter().filter(|page| *page != indexes[0] && !listed.contains(page)).collect();
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Pages for maintainers name files, and files move.
#[test]
fn paths_in_the_documents_exist() {
    let mut missing = Vec::new();
    for page in pages().into_iter().chain([root().join("CONTRIBUTING.md")]) {
        let text = std::fs::read_to_string(&page).unwrap();
        let is_path = |code: &&str| code.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
        let is_source =
            |code: &&str| code.contains("/src/") || code.starts_with("crates/") || code.starts_with("tests/");
        let paths = text.split('`').skip(1).step_by(2).filter(is_path).filter(is_source);
        missing.extend(
            paths
                .filter(|path| !root().join(path).exists())
                .map(|path| format!("{}: {path}", page.display())),
        );
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

fn pages() -> Vec<PathBuf> {
    let (mut folders, mut pages) = (vec![root().join("docs")], Vec::new());
    while let Some(folder) = folders.pop() {
        for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }
    pages
}

/// The files of the repository that a page links to, each with its anchor.
fn links(page: &Path) -> Vec<(PathBuf, String)> {
    let text = std::fs::read_to_string(page).unwrap();
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let resolve = |link: &str| match link.split_once('#').unwrap_or((link, "")) {
        ("", anchor) => (page.to_owned(), anchor.to_owned()),
        (target, anchor) => (page.parent().unwrap().join(target), anchor.to_owned()),
    };
    links.filter(|link| !link.contains("://")).map(resolve).collect()
}

/// The anchors that GitHub gives to a page's headings.
fn anchors(page: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(page).unwrap();
    let headings =
        text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let is_kept = |c: char| c.is_alphanumeric() || "-_ ".contains(c);
    headings.map(|heading| heading.to_lowercase().replace(|c| !is_kept(c), "").replace(' ', "-")).collect()
}

/// The README promises that `cargo test` passes on a machine with only Rust and a C compiler.
#[test]
fn every_system_test_starts_by_naming_what_it_needs() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("docs.rs") {
            for test in std::fs::read_to_string(&path).unwrap().split("\n#[test]\n").skip(1) {
                let (name, body) = test.split_once(" {\n").unwrap();
                // A long list is wrapped.
                let first = body.split(';').next().unwrap().split_whitespace().collect::<String>();
                assert!(
                    first.trim_start_matches("atoll_testkit::").starts_with("require!(\"basics\""),
                    "{}: {name} must start with require!(\"basics\", ...)",
                    path.display()
                );
            }
        }
    }
}
