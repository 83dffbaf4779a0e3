//! A `package.json`, and how its package manager installs and builds it.

use crate::folder::{Folder, join};
use crate::program::{Program, owned, quoted};
use crate::version::{self, Releases};
use atoll_model::runtime::Runtime;
use serde_json::Value;

const RELEASES: Releases = Releases::of(Runtime::NODE);
const LOCK_FILES: &[&str] =
    &["pnpm-lock.yaml", "yarn.lock", "package-lock.json", "npm-shrinkwrap.json", "bun.lock", "bun.lockb"];
/// With these, an installation reads more than `package.json` and the lock file.
const INSTALL_SCRIPTS: &[&str] = &["preinstall", "install", "postinstall", "prepare"];
const INSTALL_SETTINGS: &[&str] = &[".npmrc", ".yarnrc", ".yarnrc.yml", "pnpm-workspace.yaml", "patches"];
const INSTALL_NODE: &str = "apt-get update -q && apt-get install -qy --no-install-recommends nodejs npm";
/// Packages that only run in a browser.
const PAGE_LIBRARIES: &[&str] =
    &["bootstrap", "jquery", "jquery.easing", "@fortawesome/fontawesome-free", "@popperjs/core", "chart.js"];
const MANAGER_FOLDER: &str = ".package-manager";

pub(super) struct Package<'r> {
    folder: Folder<'r>,
    json: Value,
    /// Where dependencies are installed: the same folder, or the root of its workspace.
    root: Folder<'r>,
    root_json: Value,
}

impl<'r> Package<'r> {
    pub(super) fn read(folder: &Folder<'r>) -> Option<Self> {
        let json = folder.read_json("package.json")?;
        let top = folder.top();
        let workspace = top.read_json("package.json");
        let workspace =
            workspace.filter(|json| !json["workspaces"].is_null() || top.has("pnpm-workspace.yaml"));
        let (root, root_json) = workspace.map_or_else(|| (folder.clone(), json.clone()), |json| (top, json));
        Some(Self { folder: folder.clone(), json, root, root_json })
    }

    pub(super) fn uses(&self, name: &str) -> bool {
        self.dependencies().any(|(used, _)| used == name)
    }

    /// Whether one of these packages is needed at run time, and not only for development.
    pub(super) fn needs(&self, names: &[&str]) -> bool {
        names.iter().any(|name| !self.json["dependencies"][name].is_null())
    }

    /// Whether a package is needed at run time that a server could use.
    pub(super) fn needs_any(&self) -> bool {
        self.json["dependencies"]
            .as_object()
            .is_some_and(|all| all.keys().any(|name| !PAGE_LIBRARIES.contains(&name.as_str())))
    }

    pub(super) fn is_workspace_root(&self) -> bool {
        !self.is_member() && (!self.json["workspaces"].is_null() || self.folder.has("pnpm-workspace.yaml"))
    }

    pub(super) fn has_bun_lock(&self) -> bool {
        self.root.first(&["bun.lock", "bun.lockb"]).is_some()
    }

    pub(super) fn script(&self, name: &str) -> Option<&str> {
        self.json["scripts"][name].as_str().map(str::trim).filter(|line| !line.is_empty())
    }

    /// The scripts with this name, which may end with a wildcard.
    pub(super) fn scripts_matching<'s>(&'s self, pattern: &'s str) -> impl Iterator<Item = &'s str> {
        let prefix = pattern.ends_with('*').then(|| pattern.trim_end_matches('*'));
        let all = self.json["scripts"].as_object().into_iter().flatten();
        all.filter(move |(name, _)| prefix.map_or(*name == pattern, |prefix| name.starts_with(prefix)))
            .filter_map(|(_, line)| line.as_str())
    }

    pub(super) fn uploads(&self, file: &str) -> bool {
        self.folder.uploads(file.trim_start_matches("./"))
    }

    pub(super) fn main(&self) -> Option<&str> {
        self.json["main"].as_str().filter(|name| !name.is_empty())
    }

    /// A step of the build that runs in the package's own folder.
    pub(super) fn in_folder(&self, step: &str) -> String {
        if self.is_member() {
            format!("(cd ./{} && {step})", quoted(self.folder.path()))
        } else {
            step.to_owned()
        }
    }

    /// Adds the installation, the `build` script and the version of Node.
    pub(super) fn built(&self, mut program: Program) -> Program {
        let lock = self.lock_file();
        let (manager, install) = self.installation(lock);
        if self.dependencies().next().is_some() || self.is_member() || self.is_workspace_root() {
            let build = program.build_mut();
            build.install = Some(install);
            if self.installs_alone() {
                build.install_files = owned(&["package.json"].into_iter().chain(lock).collect::<Vec<_>>());
            }
            build.path =
                self.is_member().then(|| join(self.folder.path(), "node_modules/.bin")).into_iter().collect();
            build.path.push("node_modules/.bin".to_owned());
        }
        if let Some(step) = self.keep_tools(&manager, &program.run).filter(|_| program.site.is_none()) {
            let build = program.build_mut();
            build.install = Some(build.install.iter().fold(step, |step, rest| format!("{step}\n{rest}")));
            build.path.push(format!("{MANAGER_FOLDER}/node_modules/.bin"));
        }
        let script = ["heroku-postbuild", "build"].into_iter().find(|name| self.script(name).is_some());
        let step = script.map(|script| format!("{manager} run {script}"));
        // Nx builds its apps without scripts.
        if let Some(step) =
            step.or_else(|| (program.run == ["next", "start"]).then(|| "next build".to_owned()))
        {
            program = program.build_step(&self.in_folder(&step));
            if self.uses("next") {
                program = program.build_step(&self.in_folder("rm -rf .next/cache"));
            }
        }
        program.notes.extend(lock.and_then(|lock| self.mismatch(lock, &manager)));
        program.builds_at_root = self.is_member();
        let version = self.version();
        program.runtime("node", &version.required, format!("node:{}-slim", version.tag))
    }

    /// Gives the build of a program in another language the version of Node that this package needs. Returns the steps that
    /// run its `build` script.
    pub(super) fn asset_steps(&self, program: &mut Program) -> Vec<String> {
        let (manager, install) = self.installation(self.lock_file());
        if !program.image_setup.contains(&INSTALL_NODE) {
            program.image_setup.push(INSTALL_NODE);
        }
        program.build_mut().runtime.insert("node".to_owned(), self.version().required);
        vec![install, format!("{manager} run build")]
    }

    fn lock_file(&self) -> Option<&'static str> {
        LOCK_FILES.iter().copied().find(|name| self.root.uploads(name))
    }

    fn version(&self) -> version::Version {
        let files = [".nvmrc", ".node-version"].map(|name| self.root.read(name));
        let engines =
            [&self.json, &self.root_json].map(|json| json["engines"]["node"].as_str().map(str::to_owned));
        RELEASES.named(files.into_iter().chain([version::of_tool(&self.root, "nodejs")]).chain(engines))
    }

    /// The step that puts the package manager and Bun into the result, if the command, a script or the Procfile may call
    /// them at run time.
    fn keep_tools(&self, manager: &str, run: &[String]) -> Option<String> {
        let scripts = self.json["scripts"].as_object().into_iter().flatten();
        let procfile = self.folder.read("Procfile").unwrap_or_default();
        let lines = scripts.filter_map(|(_, line)| line.as_str()).chain(procfile.lines());
        let words = lines
            .chain(run.iter().map(String::as_str))
            .flat_map(|line| line.split(|char: char| !char.is_alphanumeric()));
        let words = Vec::from_iter(words);
        let fetched = manager.split_once("--package ").and_then(|(_, rest)| rest.rsplit_once(' '));
        let bun = fetched.is_none_or(|(_, name)| name != "bun").then_some(("bun@1", "bun"));
        let called = fetched.into_iter().chain(bun).filter(|(_, name)| words.contains(name));
        let packages = Vec::from_iter(called.map(|(package, _)| package)).join(" ");
        (!packages.is_empty()).then(|| format!("npm install --no-save --prefix {MANAGER_FOLDER} {packages}"))
    }

    fn is_member(&self) -> bool {
        self.folder.path() != self.root.path()
    }

    fn dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        let all =
            ["dependencies", "devDependencies"].into_iter().filter_map(|key| self.json[key].as_object());
        all.flatten().filter_map(|(name, range)| Some((name.as_str(), range.as_str()?)))
    }

    fn installs_alone(&self) -> bool {
        self.root_json["workspaces"].is_null()
            && self.root.first(INSTALL_SETTINGS).is_none()
            && INSTALL_SCRIPTS.iter().all(|name| self.script(name).is_none())
            && self
                .dependencies()
                .all(|(_, range)| !["file:", "link:", "."].iter().any(|local| range.starts_with(local)))
    }

    /// The package manager's command, and the line that installs. Its versions disagree on what a lock file must list, so
    /// one that has all dependencies is not refused. The second command keeps its versions too, where they are allowed.
    fn installation(&self, lock: Option<&str>) -> (String, String) {
        let (manager, arguments) = self.manager(lock);
        let fallback = match lock.filter(|lock| self.mismatch(lock, &manager).is_none()) {
            Some("pnpm-lock.yaml") => format!(" || {manager} install --no-frozen-lockfile"),
            Some(_) if arguments != "install --immutable" => format!(" || {manager} install"),
            _ => String::new(),
        };
        let line = format!("{manager} {arguments}{fallback}");
        (manager, line)
    }

    /// The package manager's command, and its arguments that refuse a lock file that does not match. Hosts have only
    /// npm, which fetches the others.
    fn manager(&self, lock: Option<&str>) -> (String, &'static str) {
        let text = || lock.and_then(|lock| self.root.read(lock)).unwrap_or_default();
        let fetched = |name: &str, package: &str, usual: &str| {
            let named = self.root_json["packageManager"]
                .as_str()
                .and_then(|named| named.strip_prefix(name)?.strip_prefix('@'));
            let version = named.and_then(|version| version.split('+').next()).unwrap_or(usual);
            format!("npx --yes --package {} {name}", quoted(&format!("{package}@{version}")))
        };
        match lock {
            Some("pnpm-lock.yaml") => {
                let format = text().lines().next().and_then(|line| line.chars().find(char::is_ascii_digit));
                let usual = match format {
                    Some('5') => "7",
                    Some('6') => "8",
                    _ => "10",
                };
                (fetched("pnpm", "pnpm", usual), "install --frozen-lockfile")
            }
            Some("yarn.lock") if text().contains("__metadata:") => {
                let yarn = fetched("yarn", "@yarnpkg/cli-dist", "4");
                (format!("YARN_NODE_LINKER=node-modules {yarn}"), "install --immutable")
            }
            Some("yarn.lock") => (fetched("yarn", "yarn", "1"), "install --frozen-lockfile"),
            Some("bun.lock" | "bun.lockb") => (fetched("bun", "bun", "1"), "install --frozen-lockfile"),
            Some(_) => ("npm".to_owned(), "ci"),
            None => ("npm".to_owned(), "install"),
        }
    }

    /// Says it before the build does, if the lock file lacks a dependency.
    fn mismatch(&self, lock: &str, manager: &str) -> Option<String> {
        let text = self.root.read(lock).filter(|_| lock != "bun.lockb")?;
        let signs =
            |name: &str| [format!("{name}\""), format!("{name}@"), format!("{name}:"), format!("{name}'")];
        let (name, _) =
            self.dependencies().find(|(name, _)| !signs(name).iter().any(|sign| text.contains(sign)))?;
        let manager = manager.rsplit(' ').next()?;
        Some(format!(
            "warning: {lock} does not match package.json: it lacks `{name}`, so the build will fail; run `{manager} install`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let (app, express) = (
            ("app.js", ""),
            ("package.json", r#"{"dependencies":{"express":"5"},"engines":{"node":">=18"}}"#),
        );
        let named = (
            "package.json",
            r#"{"dependencies":{"a":"5"},"packageManager":"pnpm@9.1.0; x+sha","scripts":{"prepare":"b"}}"#,
        );
        check(&[
            (&[app, express], &["\"npm install\"", "node = \">=18\"", "install_files = [\"package.json\"]"]),
            (
                &[app, express, ("package-lock.json", "\"node_modules/express\""), (".nvmrc", "v20.1.0")],
                &["\"npm ci || npm install\"", "node = \"20\"", "!warning"],
            ),
            (
                &[app, express, ("package-lock.json", "{}")],
                &["package-lock.json does not match package.json: it lacks `express`"],
            ),
            (&[app, express, ("yarn.lock", "express@5:")], &["yarn@1 yarn install --frozen-lockfile"]),
            (&[app, express, ("yarn.lock", "__metadata:")], &["cli-dist@4 yarn install --immutable"]),
            (
                &[app, express, ("pnpm-lock.yaml", "lockfileVersion: '6.0'")],
                &["pnpm@8 pnpm install --frozen-lockfile\""],
            ),
            (
                &[app, express, ("pnpm-lock.yaml", "express:")],
                &["!.package-manager", "pnpm install --no-frozen-lockfile"],
            ),
            (
                &[("package.json", r#"{"scripts":{"start":"a && pnpm run serve"}}"#), ("pnpm-lock.yaml", "")],
                &["--prefix .package-manager pnpm@10", "\".package-manager/node_modules/.bin\""],
            ),
            (
                &[express, ("yarn.lock", "express@5:"), ("Procfile", "web: yarn start")],
                &[".package-manager yarn@1\n"],
            ),
            (&[app, named, ("pnpm-lock.yaml", "a:")], &["'pnpm@9.1.0; x' pnpm", "!install_files"]),
        ]);
    }
}
