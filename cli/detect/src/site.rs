//! Static files that need no build.

use crate::folder::Folder;
use crate::program::{Program, Site};

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let below = [".", "public", "dist", "build", "out", "site", "_site", "www"];
    let found = below.into_iter().find(|name| folder.below(name).has("index.html"))?;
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

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        check(&[
            (&[("index.html", "")], &["static = \".\"", "!run ="]),
            (&[("dist/index.html", "")], &["static = \"dist\"", "!build"]),
            (&[("index.html", ""), ("package.json", "{")], &["no known build in package.json"]),
        ]);
    }
}
