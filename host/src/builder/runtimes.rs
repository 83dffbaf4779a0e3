//! Gives a build the runtimes and packages of its recipe: the host's where they fit, and otherwise conda-forge's.
//!
//! Runtime dependencies become a part of the result. Compilers stay in the app's cache.

use super::BuilderTask;
use super::conda::{Conda, CondaError, Environment};
use super::shell::BuildShell;
use super::step::{StepError, announce, copy};
use atoll_bundle::RUNTIME_FOLDER;
use atoll_model::build::BuildRecipe;
use atoll_model::runtime::{Runtime, VersionRange, dotted};
use std::io;
use std::path::{Path, PathBuf};

/// Packages that only a build needs.
const BUILD_TOOLS: [&str; 7] =
    ["binutils", "c-compiler", "cxx-compiler", "make", "pkg-config", "cmake", "ninja"];

/// How conda-forge has a runtime.
struct Distribution {
    package: &'static str,
    is_compiler: bool,
    /// Packages that belong to it. The [`BUILD_TOOLS`] among them are those that it calls by conda-forge's names.
    companions: &'static [&'static str],
}

impl Distribution {
    fn of(runtime: &Runtime) -> Option<Self> {
        let (package, is_compiler, companions): (_, _, &[&str]) = match *runtime {
            Runtime::PYTHON => ("python", false, &["pip"]),
            Runtime::NODE => ("nodejs", false, &[]),
            Runtime::JAVA => ("openjdk", false, &[]),
            Runtime::RUBY => ("ruby", false, &["c-compiler", "cxx-compiler", "make", "pkg-config"]),
            Runtime::PHP => ("php", false, &["nginx"]),
            Runtime::GO => ("go", true, &[]),
            Runtime::RUST => ("rust", true, &["c-compiler"]),
            _ => return None,
        };
        Some(Self { package, is_compiler, companions })
    }
}

/// A runtime that is to be provided.
struct Requirement<'a> {
    runtime: Runtime,
    range: &'a str,
    distribution: Distribution,
    /// Why the host's is not used.
    found: String,
}

/// The contents of one environment.
#[derive(Default)]
struct Selection<'a> {
    runtimes: Vec<Requirement<'a>>,
    packages: Vec<&'a str>,
}

/// The runtimes and packages of a build.
pub(super) struct Runtimes {
    /// Texts that change with any of their versions.
    pub(super) versions: Vec<String>,
    /// The cached folder with those that the result gets.
    shipped: Option<PathBuf>,
}

impl Runtimes {
    /// Checks the host's runtimes, installs what is missing into the cache, and adds it to the shell's variables.
    pub(super) fn resolve(task: &BuilderTask, shell: &mut BuildShell<'_>) -> Result<Self, StepError> {
        let recipe = &task.order.recipe;
        let (mut versions, mut missing) = (Vec::new(), Vec::new());
        // The host's runtimes would not find the packages' libraries.
        let has_libraries = recipe.packages.iter().any(|package| !is_build_tool(package));
        for (name, range) in &recipe.runtime {
            let runtime = Runtime::named(name).ok_or_else(|| io::Error::other("the runtime is unknown"))?;
            let mut on_host = check_host(shell, recipe, &runtime, range);
            let distribution = Distribution::of(&runtime);
            // PHP's extensions are compiled in, and a host's has more of them.
            let loads_libraries =
                runtime != Runtime::PHP && distribution.as_ref().is_some_and(|its| !its.is_compiler);
            if has_libraries && loads_libraries {
                on_host = on_host.and_then(|_| Err("the host's can't use `build.packages`".to_owned()));
            }
            match (on_host, distribution) {
                (Ok((version, text)), _) => {
                    announce(format_args!("runtime: {name} {version}"));
                    versions.push(text);
                }
                (Err(found), Some(distribution)) => {
                    missing.push(Requirement { runtime, range, distribution, found })
                }
                (Err(found), None) => {
                    return Err(unmet(&runtime, range, &found, "the platform provides none"));
                }
            }
        }
        let (shipped, tools) = partition(recipe, missing);
        let mut conda = Conda::new(task);
        let tools = tools.provide(&mut conda, None, shell)?;
        let shipped = shipped.provide(&mut conda, Some(&shell.work.join(RUNTIME_FOLDER)), shell)?;
        versions.extend(tools.iter().chain(&shipped).map(|environment| environment.lock.clone()));
        Ok(Self { versions, shipped: shipped.map(|environment| environment.folder) })
    }

    pub(super) fn copy_into(&self, work: &Path) -> Result<(), StepError> {
        self.shipped.iter().try_for_each(|folder| copy(folder, &work.join(RUNTIME_FOLDER)))
    }
}

fn is_build_tool(package: &str) -> bool {
    package.split('=').next().is_some_and(|name| BUILD_TOOLS.contains(&name))
}

/// Separates what the result gets from what only the build needs.
fn partition<'a>(recipe: &'a BuildRecipe, missing: Vec<Requirement<'a>>) -> (Selection<'a>, Selection<'a>) {
    let (mut shipped, mut tools, is_site) =
        (Selection::default(), Selection::default(), recipe.site.is_some());
    let companions = missing.iter().flat_map(|one| one.distribution.companions).copied();
    for package in recipe.packages.iter().map(String::as_str).chain(companions) {
        if is_site || is_build_tool(package) { &mut tools } else { &mut shipped }.packages.push(package);
    }
    // Build scripts call `ar` by that name, which the compiler's package does not install.
    if tools.packages.contains(&"c-compiler") && !tools.packages.contains(&"binutils") {
        tools.packages.push("binutils");
    }
    for one in missing {
        if is_site || one.distribution.is_compiler { &mut tools } else { &mut shipped }.runtimes.push(one);
    }
    (shipped, tools)
}

/// Returns the version of the host's runtime and all that it says about it, or why it does not fit.
fn check_host(
    shell: &BuildShell<'_>,
    recipe: &BuildRecipe,
    runtime: &Runtime,
    range: &str,
) -> Result<(String, String), String> {
    let output = shell.command(runtime.program).arg(runtime.version_argument).output();
    let output = output.ok().filter(|output| output.status.success());
    let text =
        output.map(|output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned());
    let Some((version, text)) = text.and_then(|text| Some((runtime.version_in(&text)?, text))) else {
        return Err(format!("the host has no working `{}` in PATH", runtime.program));
    };
    if !range.parse::<VersionRange>().is_ok_and(|range| range.contains(&version)) {
        return Err(format!("the host has {}", dotted(&version)));
    }
    // Debian packages these apart from their runtimes.
    let scripts = || recipe.install.iter().chain(&recipe.command);
    let uses = |word| scripts().any(|script| script.split_whitespace().any(|used| used == word));
    let tool = match *runtime {
        Runtime::PYTHON if uses("venv") && !uses("--without-pip") => {
            Some(("venv", "python3 -c 'import ensurepip'"))
        }
        Runtime::NODE if uses("npm") => Some(("npm", "command -v npm")),
        _ => None,
    };
    match tool.filter(|(_, probe)| !shell.succeeds(probe)) {
        Some((tool, _)) => Err(format!("the host's lacks `{tool}`")),
        None => Ok((dotted(&version), text)),
    }
}

fn unmet(runtime: &Runtime, range: &str, found: &str, cause: impl ToString) -> StepError {
    let (range, found, cause) = (range.to_owned(), found.to_owned(), cause.to_string());
    StepError::Runtime { name: runtime.name, range, found, cause, packages: runtime.packages }
}

impl Requirement<'_> {
    /// The package with the version to install.
    fn pin(&self, conda: &mut Conda<'_>) -> Result<String, StepError> {
        let Self { runtime, range, distribution: Distribution { package, .. }, found } = self;
        let available = conda.versions(package).map_err(|cause| unmet(runtime, range, found, cause))?;
        let chosen = range.parse().ok().and_then(|range| runtime.choose(&range, &available));
        let chosen = chosen.ok_or_else(|| {
            let mut releases = Vec::from_iter(
                available
                    .iter()
                    .map(|version| dotted(&version[..version.len().min(runtime.default_release.len())])),
            );
            releases.dedup();
            let newest = releases[releases.len().saturating_sub(8)..].join(", ");
            unmet(
                runtime,
                range,
                found,
                format!("conda-forge has no such version (its newest releases: {newest})"),
            )
        })?;
        Ok(format!("{package}=={}", dotted(chosen)))
    }
}

impl Selection<'_> {
    /// `prefix` is where the environment will be used, if that is not its own folder.
    fn provide(
        &self,
        conda: &mut Conda<'_>,
        prefix: Option<&Path>,
        shell: &mut BuildShell<'_>,
    ) -> Result<Option<Environment>, StepError> {
        let runtimes = self.runtimes.iter().map(|one| format!("{} {}", one.runtime.name, one.range));
        let wanted = Vec::from_iter(runtimes.chain(self.packages.iter().map(ToString::to_string))).join(", ");
        if wanted.is_empty() {
            return Ok(None);
        }
        let failed =
            |cause: CondaError| StepError::Packages { packages: wanted.clone(), source: cause.into() };
        let environment = if let Some(cached) = conda.cached(&wanted, prefix) {
            cached
        } else {
            announce(format_args!("runtime: getting {wanted} from conda-forge"));
            let mut specs = self.runtimes.iter().map(|one| one.pin(conda)).collect::<Result<Vec<_>, _>>()?;
            specs.extend(self.packages.iter().map(ToString::to_string));
            conda.create(&wanted, prefix, &specs).map_err(failed)?
        };
        let prefix = prefix.unwrap_or(&environment.folder);
        shell.add_to_path([prefix.join("bin")]);
        for Requirement { runtime, distribution, .. } in &self.runtimes {
            let version = environment.version_of(distribution.package).unwrap_or_default();
            announce(format_args!("runtime: {} {version}, provided", runtime.name));
            let (name, value) = match *runtime {
                Runtime::JAVA => ("JAVA_HOME", prefix.join("lib/jvm").display().to_string()),
                // node-gyp would download the headers.
                Runtime::NODE => ("npm_config_nodedir", prefix.display().to_string()),
                // Go would call conda-forge's compiler.
                Runtime::GO if shell.succeeds("command -v cc") => ("CC", "cc".to_owned()),
                Runtime::GO => ("CGO_ENABLED", "0".to_owned()),
                _ => continue,
            };
            // The inherited `JAVA_HOME` is that of the host's Java.
            if *runtime == Runtime::JAVA || !shell.variables.contains_key(name) {
                shell.variables.insert(name.to_owned(), value);
            }
        }
        if self.packages.iter().any(|package| !is_build_tool(package) && *package != "pip") {
            for (name, folder) in
                [("CPATH", "include"), ("LIBRARY_PATH", "lib"), ("PKG_CONFIG_PATH", "lib/pkgconfig")]
            {
                shell
                    .variables
                    .entry(name.to_owned())
                    .or_insert_with(|| prefix.join(folder).display().to_string());
            }
        }
        Ok(Some(environment))
    }
}
