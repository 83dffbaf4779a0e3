//! Says what a repository has that detection can't use.

use crate::folder::{Folder, Repository};
use crate::schema::{Schema, initial_scripts};
use crate::{go, node, site};

/// Other platforms' files, and where their settings belong.
const UNREAD: &[(&str, &str)] = &[
    ("netlify.toml", "put its redirects and headers into the files `_redirects` and `_headers`"),
    ("vercel.json", "put its redirects and headers into `[[host]]`, or a site's `_redirects` and `_headers`"),
    ("railpack.json", "put its commands and packages into the service's `build` and `run`"),
    ("nixpacks.toml", "put its commands and packages into the service's `build` and `run`"),
    ("Aptfile", "put its libraries into `build.packages`, or use a Dockerfile"),
];

/// The reasons why [`crate::detect`] may find less than the user expects.
#[must_use]
pub fn warnings(repository: &dyn Repository) -> Vec<String> {
    let root = Folder::root(repository);
    let json = ["package.json", "composer.json", "app.json"].into_iter().filter_map(|name| {
        let error = serde_json::from_str::<serde_json::Value>(&root.read(name)?).err()?;
        Some(format!("{name} is not valid JSON: {error}"))
    });
    let toml = ["pyproject.toml", "Pipfile", "Cargo.toml"].into_iter().filter_map(|name| {
        let text = root.read(name)?;
        let error = text.parse::<toml::Table>().err()?;
        let line = text
            .bytes()
            .take(error.span().map_or(0, |span| span.start))
            .filter(|byte| *byte == b'\n')
            .count()
            + 1;
        Some(format!("{name} is not valid TOML: {} at line {line}", error.message()))
    });
    let unread = UNREAD
        .iter()
        .filter(|(name, _)| root.has(name))
        .map(|(name, advice)| format!("{name} is not read: {advice}"));
    let has_add_ons = |json: serde_json::Value| json.get("addons").or_else(|| json.get("scripts")).is_some();
    let refusals = [
        root.read_json("app.json").is_some_and(has_add_ons).then(|| {
            "only the variables of app.json are read: use `atoll add` for its add-ons, and `atoll run` for its scripts"
                .to_owned()
        }),
        site::refusal(&root),
        initial_scripts(&root).filter(|_| Schema::detect(repository).is_none()).map(|folder| {
            format!("the database's scripts in {folder} are not run: load each after the deploy, as with `atoll connect db < FILE`")
        }),
        go::is_hugo(&root)
            .then(|| "Hugo's build is not detected: run `hugo`, and set `static = \"public\"`".to_owned()),
        node::renderer(&root).filter(|_| node::server(&root).is_none()).map(|name| {
            format!("{name} needs a server: add a `start` script that runs its production build")
        }),
        node::lacks_adapter(&root)
            .then(|| "SvelteKit needs @sveltejs/adapter-node or @sveltejs/adapter-static here".to_owned()),
    ];
    json.chain(toml).chain(unread).chain(refusals.into_iter().flatten()).collect()
}
