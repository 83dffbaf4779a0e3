//! Static sites that a Node package builds.

use super::package::Package;
use super::{config, lacks_adapter, renderer};
use crate::folder::Folder;
use crate::program::{Program, Site, quoted};

/// Tools whose build makes a site: the package, the name, the folder, and whether it is a single-page app.
const SITES: &[(&str, &str, &str, bool)] = &[
    ("next", "Next.js", "out", false),
    ("astro", "Astro", "dist", false),
    ("@11ty/eleventy", "Eleventy", "_site", false),
    ("@docusaurus/core", "Docusaurus", "build", false),
    ("@sveltejs/adapter-static", "SvelteKit", "build", false),
    ("@angular/core", "Angular", "dist", true),
    ("gatsby", "Gatsby", "public", false),
    ("parcel", "Parcel", "dist", true),
    ("react-scripts", "Create React App", "build", true),
    ("@vue/cli-service", "Vue", "dist", true),
    ("expo", "Expo", "dist", true),
    ("@react-router/dev", "React Router", "build/client", true),
    ("vite", "Vite", "dist", true),
];

pub(super) fn has_generator(package: &Package<'_>) -> bool {
    SITES.iter().any(|(name, ..)| package.uses(name))
}

/// A site that a build makes, such as with Vite.
pub(crate) fn site(folder: &Folder<'_>) -> Option<Program> {
    let package = Package::read(folder)?;
    if let Some(program) = vitepress(&package) {
        return Some(program);
    }
    package.script("build").filter(|_| !lacks_adapter(folder) && renderer(folder).is_none())?;
    let (tool, what, usual, spa) = SITES.iter().find(|(name, ..)| package.uses(name))?;
    let named = match *tool {
        "@11ty/eleventy" => eleventy_output(folder),
        "next" => config(folder, tool).and_then(|code| folder_setting(&code, "distDir")),
        _ => config(folder, tool).and_then(|code| folder_setting(&code, "outDir")),
    };
    let output = named
        .or_else(|| angular_output(folder))
        .filter(|name| !name.is_empty() && !name.contains("..") && !name.starts_with('/'));
    let site = Site { folder: output.unwrap_or_else(|| (*usual).to_owned()), spa: *spa };
    let program =
        package.built(Program { site: Some(site), ..Program::new(format!("{what}, as a static site")) });
    Some(match base_path(folder, tool) {
        Some(base) => published_below(&package, program, &base),
        None => program,
    })
}

/// The path below which the pages expect their assets, as on GitHub Pages. It has no slash at either end.
fn base_path(folder: &Folder<'_>, tool: &str) -> Option<String> {
    let setting = |file: &str, key: &str| folder_setting(&config(folder, file)?, key);
    let url = match tool {
        "react-scripts" => folder.read_json("package.json")?["homepage"].as_str()?.to_owned(),
        "@docusaurus/core" => setting("docusaurus", "baseUrl")?,
        "@vue/cli-service" => setting("vue", "publicPath")?,
        "@11ty/eleventy" => folder_setting(&eleventy_config(folder)?, "pathPrefix")?,
        "next" => setting("next", "basePath")?,
        "astro" | "vite" => setting(tool, "base")?,
        _ => return None,
    };
    // Create React App takes only the path of a URL, and the others load the assets from that host.
    let path = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/').filter(|_| tool == "react-scripts")?.1,
        None => &url,
    };
    let is_name = |name: &str| {
        name.starts_with(|char: char| char.is_ascii_alphanumeric())
            && name.chars().all(|char| char.is_ascii_alphanumeric() || "-_.".contains(char))
    };
    Some(path.trim_matches('/').to_owned()).filter(|path| path.split('/').all(is_name))
}

/// The files stay at the top too, where the edges look for a single-page app and for the rules.
fn published_below(package: &Package<'_>, program: Program, base: &str) -> Program {
    let output = program.site.as_ref().map(|site| quoted(&site.folder)).unwrap_or_default();
    let step = format!(
        "(cd ./{output} && copy=$(mktemp -d) && cp -a . \"$copy\" && rm -f \"$copy/_redirects\" \"$copy/_headers\" && \
         mkdir -p {base} && cp -R \"$copy/.\" {base} && rm -r \"$copy\" && printf '\\n/ /{base}/ 302!\\n' >> _redirects)"
    );
    program.build_step(&package.in_folder(&step)).note(format!(
        "note: the site is built for the path /{base}/, so it is published there. To serve it at /, remove that setting \
         and the last line of `build.command`"
    ))
}

/// The folder that a configuration gives to a key, directly or by a constant.
fn folder_setting(code: &str, key: &str) -> Option<String> {
    let key = format!("{key}:");
    let (at, _) = code.match_indices(&key).find(|(at, _)| !code[..*at].ends_with(char::is_alphanumeric))?;
    let value = code[at + key.len()..].trim_start();
    let constant = value.split([',', '\n', '}']).next()?.trim_end();
    let value = code.split_once(&format!("const {constant} =")).map_or(value, |(_, rest)| rest.trim_start());
    let name = value.strip_prefix(['"', '\''])?;
    Some(name.split(['"', '\'']).next()?.trim_start_matches("./").to_owned())
}

fn eleventy_config(folder: &Folder<'_>) -> Option<String> {
    config(folder, "eleventy").or_else(|| folder.read(".eleventy.js"))
}

/// Plugins have a key `output` too, so only that of `dir` counts.
fn eleventy_output(folder: &Folder<'_>) -> Option<String> {
    folder_setting(eleventy_config(folder)?.rsplit_once("dir:")?.1.split('}').next()?, "output")
}

/// VitePress builds below the folder that its command names. Beside another build, it is only that project's manual.
fn vitepress(package: &Package<'_>) -> Option<Program> {
    let line = package.script("build").or_else(|| package.script("docs:build"))?;
    let root = line.split_once("vitepress build")?.1.split_whitespace().next();
    let root = root.filter(|word| word.starts_with(char::is_alphanumeric) && !word.contains(".."));
    let folder = crate::folder::join(root.unwrap_or_default(), ".vitepress/dist");
    let site = Some(Site { folder, spa: false });
    let program = package.built(Program { site, ..Program::new("VitePress, as a static site") });
    Some(if package.script("build").is_some() {
        program
    } else {
        program.build_step(&package.in_folder(line))
    })
}

/// The folder with the pages of a workspace's first application.
fn angular_output(folder: &Folder<'_>) -> Option<String> {
    let workspace = folder.read_json("angular.json")?;
    let (name, project) =
        workspace["projects"].as_object()?.iter().find(|(_, one)| one["projectType"] != "library")?;
    let build = &project["architect"]["build"];
    let path = &build["options"]["outputPath"];
    let base =
        path.as_str().or_else(|| path["base"].as_str()).map_or_else(|| format!("dist/{name}"), str::to_owned);
    let is_application = build["builder"].as_str().is_some_and(|builder| builder.ends_with(":application"));
    let below = path["browser"].as_str().unwrap_or(if is_application { "browser" } else { "" });
    Some(crate::folder::join(base.trim_start_matches("./").trim_end_matches('/'), below))
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn a_site_is_published_at_the_path_for_which_it_is_built() {
        let vite = ("package.json", r#"{"scripts":{"build":"vite build"},"devDependencies":{"vite":"7"}}"#);
        let config = |code| ("vite.config.ts", code);
        let react = r#"{"homepage":"https://me.github.io/cv","scripts":{"build":"a"},"dependencies":{"react-scripts":"5"}}"#;
        let package = |name| format!(r#"{{"scripts":{{"build":"a"}},"dependencies":{{"{name}":"1"}}}}"#);
        let (eleventy, next) = (package("@11ty/eleventy"), package("next"));
        check(&[
            (
                &[("package.json", &eleventy), (".eleventy.js", "const P = '/a/'\n{ pathPrefix: P }")],
                &["/ /a/ 302!"],
            ),
            (
                &[
                    ("package.json", &next),
                    ("next.config.js", "{ output: 'export', distDir: 'b', basePath: '/a' }"),
                ],
                &["static = \"b\"", "/ /a/ 302!"],
            ),
            (
                &[vite, config("{ base: '/a/b-c/' }")],
                &["mkdir -p a/b-c ", "/ /a/b-c/ 302!", "static = \"dist\""],
            ),
            (&[("package.json", react)], &["cd ./build", "/ /cv/ 302!"]),
            (&[vite, config("{ base: './' }")], &["!302"]),
            (&[vite, config("{ base: '/', database: 'a' }")], &["!302"]),
            (&[vite, config("{ base: 'https://cdn.example.com/a/' }")], &["!302"]),
            (&[vite, config("{ base: '/a;b/' }")], &["!302"]),
        ]);
    }
}
