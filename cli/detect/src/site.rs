//! Static files that need no build.

use crate::folder::{Folder, join};
use crate::program::{Program, Site};
use crate::{PARTS, SERVERS};

/// Maximum entries of a site's folder in which a server is looked for.
const ENTRIES_MAX: usize = 1_000;

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let found = pages(folder).filter(|found| server_code(&folder.below(found)).is_none())?;
    let what = if found == "." { "static files".to_owned() } else { format!("static files in {found}/") };
    let mut program =
        Program { site: Some(Site { folder: found.to_owned(), spa: false }), ..Program::new(what) };
    if let Some(name) = folder.first(&["package.json", "requirements.txt", "pyproject.toml", "Gemfile"]) {
        program = program.note(format!(
            "warning: found no server and no known build in {name}, so the files are published as they are; if they \
             must be built, set `build` and `static` in atoll.toml"
        ));
    }
    Some(program)
}

/// Why a folder with pages and without a server of its own is not published.
pub(crate) fn refusal(folder: &Folder<'_>) -> Option<String> {
    let site =
        folder.below(pages(folder).filter(|_| !has_server(folder) && crate::node::site(folder).is_none())?);
    Some(format!(
        "{} does not become a static site, because that would publish the source of {}: move the site's files into a \
         folder of their own",
        join(site.path(), "index.html"),
        server_code(&site)?
    ))
}

fn pages(folder: &Folder<'_>) -> Option<&'static str> {
    let below = [".", "public", "dist", "build", "out", "site", "_site", "www"];
    below.into_iter().find(|name| folder.below(name).has("index.html"))
}

/// The path of a PHP file or of a server, at most one folder down.
fn server_code(site: &Folder<'_>) -> Option<String> {
    site.names().into_iter().take(ENTRIES_MAX).find_map(|name| {
        let entry = site.below(&name);
        let inner = entry.names();
        let is_server = !inner.is_empty() && !PARTS.contains(&name.as_str()) && has_server(&entry);
        let script = inner.iter().find(|name| name.ends_with(".php")).map(|name| join(entry.path(), name));
        // A package.json with a typo may be a server's.
        let is_unreadable = name == "package.json" && site.read_json(&name).is_none();
        let is_code =
            name.ends_with(".php") || ["server.js", "server.mjs", "server.ts"].contains(&name.as_str());
        script.or_else(|| (is_server || is_unreadable || is_code).then(|| entry.path().to_owned()))
    })
}

fn has_server(folder: &Folder<'_>) -> bool {
    SERVERS.iter().filter_map(|provider| provider(folder)).any(|program| program.starts())
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn a_server_that_is_not_detected_is_not_published() {
        for file in [("package.json", "{,}"), ("server.js", "")] {
            let files = crate::tests::Files(&[("index.html", ""), file]);
            assert!(crate::detect(&files, crate::ContainerEngine::Missing).is_err(), "{file:?}");
        }
    }

    #[test]
    fn cases() {
        check(&[
            (&[("index.html", "")], &["static = \".\"", "!run ="]),
            (&[("index.html", ""), ("backend/app.py", "")], &["[service.backend]", "!static ="]),
            (&[("dist/index.html", "")], &["static = \"dist\"", "!build"]),
            (&[("index.html", ""), ("package.json", "{}")], &["no known build in package.json"]),
        ]);
    }
}
