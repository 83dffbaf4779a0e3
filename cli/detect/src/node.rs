//! Node: what `package.json` says.

mod assets;
mod package;
mod site;
mod start;

use crate::folder::Folder;
use crate::port;
use crate::program::{BROWSER_NOTE, Database, MONGODB_NOTE, Program, Sqlite, owned};
pub(crate) use assets::{with_assets, with_assets_first};
use atoll_import::literal;
use package::Package;
pub(crate) use site::site;

const MAIN_FILES: &[&str] = &[
    "server.js",
    "index.js",
    "app.js",
    "server.mjs",
    "index.mjs",
    "src/index.js",
    "src/server.js",
    "src/app.js",
];
const ADAPTERS: &str = "@sveltejs/adapter-";
/// The adapter of a new SvelteKit project. From 3.3, it installs the one for Node if `GCP_BUILDPACKS` is set.
const ADAPTER_AUTO: &str = "@sveltejs/adapter-auto";
const ADAPTER_CHECK: &str = "test -f build/index.js || { echo 'SvelteKit has built no server: use @sveltejs/adapter-node' >&2; exit 1; }";
/// Frameworks whose build makes a server: the package that tells, the name, and the command.
const SERVERS: &[(&str, &str, &[&str])] = &[
    ("next", "Next.js", &["next", "start"]),
    ("nuxt", "Nuxt", &["node", ".output/server/index.mjs"]),
    ("@astrojs/node", "Astro", &["node", "dist/server/entry.mjs"]),
    ("@sveltejs/adapter-node", "SvelteKit", &["node", "build/index.js"]),
    (ADAPTER_AUTO, "SvelteKit", &["node", "build/index.js"]),
    ("@nestjs/core", "NestJS", &["node", "dist/main.js"]),
    ("nitro", "Nitro", &["node", ".output/server/index.mjs"]),
];
/// Frameworks that build with Vite, and whose result is no site.
const RENDERERS: &[&str] = &[
    "@tanstack/react-start",
    "@tanstack/solid-start",
    "@solidjs/start",
    "@builder.io/qwik-city",
    "@react-router/dev",
    "@remix-run/dev",
];
const BUN_MAIN_FILES: &[&str] = &["index.ts", "server.ts", "src/index.ts", "src/server.ts"];
const DRIVERS: &[(Database, &[&str])] = &[
    (Database::Postgres, &["pg", "postgres", "pg-promise"]),
    (Database::Mysql, &["mysql", "mysql2"]),
    (Database::Redis, &["redis", "ioredis", "bullmq", "bull"]),
];
const MIGRATION_SCRIPTS: &[&str] =
    &["migrate:deploy", "db:migrate", "migrate:latest", "migrate:up", "migration:run", "migrate"];
/// For a package without such a script: the tool, the files of which one shows that it is set up, and its command.
const MIGRATION_TOOLS: &[(&str, &[&str], &[&str])] = &[
    ("sequelize-cli", &["migrations", ".sequelizerc"], &["sequelize", "db:migrate"]),
    ("knex", &["migrations", "db/migrations"], &["knex", "migrate:latest"]),
    ("drizzle-kit", &["drizzle/meta"], &["drizzle-kit", "migrate"]),
];
/// Packages that sign sessions, and the variable from which they usually get the key.
const SECRETS: &[(&str, &str)] = &[
    ("next-auth", "NEXTAUTH_SECRET"),
    ("better-auth", "BETTER_AUTH_SECRET"),
    ("express-session", "SESSION_SECRET"),
];

/// A program that serves: by its `start` script, its framework, or its main file.
pub(crate) fn server(folder: &Folder<'_>) -> Option<Program> {
    let package = Package::read(folder)?;
    let exports = |config: String| {
        ["output:'export'", "output:\"export\""].iter().any(|line| config.replace(' ', "").contains(line))
    };
    // The root of a workspace may list a framework for its members.
    let is_only_root = package.is_workspace_root()
        && package.script("start").is_none()
        && folder.first(&["app", "pages", "src"]).is_none()
        && SERVERS.iter().any(|(name, ..)| package.uses(name));
    if config(folder, "next").is_some_and(exports) || is_single_page_router(folder) || is_only_root {
        return None;
    }
    let framework = SERVERS
        .iter()
        .find(|(name, ..)| package.uses(name) && (!name.starts_with(ADAPTERS) || has_adapter(folder, name)));
    let libraries = [("express", "Express"), ("fastify", "Fastify"), ("koa", "Koa"), ("hono", "Hono")];
    let library = libraries.into_iter().find(|(name, _)| package.uses(name)).map(|(_, what)| what);
    let mut program = Program::new(framework.map(|(_, what, _)| *what).or(library).unwrap_or("Node"));
    let of_bun = BUN_MAIN_FILES.iter().filter(|_| package.has_bun_lock());
    let mut files = package.main().into_iter().chain(MAIN_FILES.iter().chain(of_bun).copied());
    let main_file = files.find(|name| folder.has(name));
    let may_watch = library.is_some() && framework.is_none() && main_file.is_none();
    let script = start::production_script(&package, library.is_some() || framework.is_some());
    match (script.or_else(|| start::watching_script(&package).filter(|_| may_watch)), framework) {
        (Some(line), _) => start::apply(&package, line, &mut program),
        (None, Some((.., run))) => program.run = owned(run),
        (None, None) if library.is_none() && site::has_generator(&package) => {
            return None;
        }
        (None, None) => {
            let main = main_file?;
            let runtime = if package.has_bun_lock() && main.ends_with(".ts") { "bun" } else { "node" };
            program.run = owned(&[runtime, &literal(main)]);
        }
    }
    let main = program.run.get(1).filter(|_| program.run[0] == "node");
    let code = main.and_then(|main| folder.read(main).or_else(|| folder.read(&format!("{main}.js"))));
    let code = code.or_else(|| {
        ["src/main.ts", "src/index.ts", "src/server.ts"].iter().find_map(|name| folder.read(name))
    });
    program.port = port::of_command(&program.run).or_else(|| port::of_source(&code?));
    let mut program = with_services(folder, &package, program);
    if has_adapter(folder, ADAPTER_AUTO) {
        program.build_mut().args.insert("GCP_BUILDPACKS".to_owned(), "true".to_owned());
        program = program.build_step(&package.in_folder(&format!("{{ {ADAPTER_CHECK}; }}")));
    }
    Some(program)
}

/// Projects keep the package of an adapter after they have chosen another, so only their configuration tells.
fn has_adapter(folder: &Folder<'_>, name: &str) -> bool {
    let code = String::from_iter(["svelte", "vite"].iter().filter_map(|tool| config(folder, tool)));
    code.contains(name) || (name != ADAPTER_AUTO && !code.contains(ADAPTERS))
}

fn is_single_page_router(folder: &Folder<'_>) -> bool {
    config(folder, "react-router").is_some_and(|code| code.replace(' ', "").contains("ssr:false"))
}

/// The framework by which the pages need a server.
pub(crate) fn renderer(folder: &Folder<'_>) -> Option<&'static str> {
    let package = Package::read(folder).filter(|_| !is_single_page_router(folder))?;
    RENDERERS.iter().copied().find(|name| package.uses(name))
}

/// Whether SvelteKit would build for another platform.
pub(crate) fn lacks_adapter(folder: &Folder<'_>) -> bool {
    Package::read(folder).is_some_and(|package| {
        package.uses("@sveltejs/kit")
            && !package.uses("@sveltejs/adapter-node")
            && !package.uses("@sveltejs/adapter-static")
            && !has_adapter(folder, ADAPTER_AUTO)
    })
}

/// The package's program that runs a file of TypeScript.
pub(crate) fn typescript_runner(folder: &Folder<'_>) -> Option<&'static str> {
    let package = Package::read(folder)?;
    ["tsx", "ts-node"].into_iter().find(|name| package.uses(name))
}

/// The build alone, for the commands of a Procfile.
pub(crate) fn dependencies(folder: &Folder<'_>) -> Option<Program> {
    Some(with_services(folder, &Package::read(folder)?, Program::new("Node")))
}

/// Adds the build, the databases, the migrations and the secrets.
fn with_services(folder: &Folder<'_>, package: &Package<'_>, mut program: Program) -> Program {
    program.env.entry("NODE_ENV".to_owned()).or_insert_with(|| "production".to_owned());
    let secrets = SECRETS.iter().filter(|(name, _)| package.uses(name));
    program.secrets.extend(secrets.map(|(_, variable)| ((*variable).to_owned(), 50)));
    if let Some(schema) = folder.read("prisma/schema.prisma").filter(|_| package.uses("prisma")) {
        let providers: &[(_, &[&str])] =
            &[(Database::Postgres, &["\"postgresql\""]), (Database::Mysql, &["\"mysql\""])];
        program = program
            .drivers(providers, |name| schema.contains(name))
            .build_step(&package.in_folder("prisma generate"));
        program.sqlite = schema.contains("\"sqlite\"").then_some(Sqlite::InInstance);
        // Without a flag, `db push` refuses a change that loses data.
        let command = if folder.has("prisma/migrations") { ["migrate", "deploy"] } else { ["db", "push"] };
        program.release_command = owned(&[&["prisma"], &command[..]].concat());
    }
    if program.release_command.is_empty() {
        let script = MIGRATION_SCRIPTS.iter().find(|name| package.script(name).is_some());
        let tool = MIGRATION_TOOLS
            .iter()
            .find(|(name, files, _)| package.uses(name) && folder.first(files).is_some());
        let command = script.map(|script| owned(&["npm", "run", script]));
        program.release_command = command.or_else(|| tool.map(|(.., run)| owned(run))).unwrap_or_default();
    }
    let started = start::started_folder(package).and_then(|path| Package::read(&folder.below(path)));
    let server = started.as_ref().unwrap_or(package);
    if server.needs(&["mongoose", "mongodb"]) {
        program = program.note(MONGODB_NOTE);
    }
    let has_sqlite = ["sqlite3", "better-sqlite3", "sql.js"].iter().any(|name| server.uses(name));
    if has_sqlite || folder.sources().contain("node:sqlite") {
        program.sqlite = Some(Sqlite::InInstance);
    }
    if package.needs(&["playwright", "puppeteer"]) {
        program = program.note(BROWSER_NOTE);
    }
    package.built(program.drivers(DRIVERS, |name| package.uses(name) || server.uses(name)))
}

/// The configuration file of a tool, such as `vite.config.ts`.
fn config(folder: &Folder<'_>, tool: &str) -> Option<String> {
    let code =
        ["js", "mjs", "ts", "mts"].iter().find_map(|end| folder.read(&format!("{tool}.config.{end}")))?;
    Some(code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let package = |text| ("package.json", text);
        let next = package(
            r#"{"scripts":{"build":"next build","start":"next start"},"dependencies":{"next":"16"}}"#,
        );
        let vite = package(
            r#"{"scripts":{"start":"vite --open","build":"vite build"},"devDependencies":{"vite":"7"}}"#,
        );
        let prisma = package(
            r#"{"scripts":{"start":"A=b nodemon a.js"},"dependencies":{"prisma":"6","express-session":"1"}}"#,
        );
        let svelte = package(
            r#"{"scripts":{"build":"vite build"},"devDependencies":{"vite":"7","@sveltejs/kit":"2","@sveltejs/adapter-auto":"6","@sveltejs/adapter-static":"3"}}"#,
        );
        check(&[
            (
                &[svelte, ("svelte.config.js", "import adapter from '@sveltejs/adapter-auto'")],
                &[r#"["node", "build/index.js"]"#, "GCP_BUILDPACKS", "has built no server"],
            ),
            (
                &[svelte, ("svelte.config.js", "import adapter from '@sveltejs/adapter-static'")],
                &["static = \"build\""],
            ),
            (
                &[
                    ("package.json", &svelte.1.replace("adapter-auto", "adapter-node")),
                    ("svelte.config.js", "import adapter from '@sveltejs/adapter-static'"),
                ],
                &["static = \"build\""],
            ),
            (
                &[package("{}"), ("index.js", "app.listen(3000)")],
                &[r#"["node", "index.js"]"#, "port = 3000", "files ="],
            ),
            (&[package(r#"{"scripts":{"prestart":"a","start":"b"}}"#)], &[r#"["npm", "start"]"#]),
            (&[next], &[r#"["next", "start"]"#, "npm run build", "node_modules/.bin", "NODE_ENV"]),
            (&[next, ("next.config.mjs", "{ output: 'export' }")], &["static = \"out\"", "!spa"]),
            (
                &[vite, ("index.html", ""), ("src/index.js", "")],
                &["static = \"dist\"", "spa = true", "npm run build"],
            ),
            (
                &[package(
                    r#"{"scripts":{"start":"npx @11ty/eleventy --serve","build":"a"},"dependencies":{"@11ty/eleventy":"3"}}"#,
                )],
                &["static = \"_site\""],
            ),
            (
                &[
                    package(
                        r#"{"scripts":{"start":"ng serve","build":"ng build"},"dependencies":{"@angular/core":"20"}}"#,
                    ),
                    (
                        "angular.json",
                        r#"{"projects":{"a":{"architect":{"build":{"builder":"@angular/build:application"}}}}}"#,
                    ),
                ],
                &["static = \"dist/a/browser\""],
            ),
            (
                &[package(r#"{"dependencies":{"pg":"8","sqlite3":"5"}}"#), ("app.js", "")],
                &["Postgres", "can use SQLite too"],
            ),
            (
                &[package("{}"), ("bun.lock", ""), ("index.ts", "")],
                &[r#"["bun", "index.ts"]"#, "manager bun@1"],
            ),
            (
                &[package(r#"{"scripts":{"start":"bun a.js"}}"#)],
                &["manager bun@1", ".package-manager/node_modules/.bin"],
            ),
            (&[package(r#"{"scripts":{"start":"node a/b.js"},"workspaces":["a"]}"#)], &["npm install"]),
            (
                &[package(
                    r#"{"scripts":{"start":"expo start","build":"expo export"},"dependencies":{"expo":"54"}}"#,
                )],
                &["static = \"dist\""],
            ),
            (
                &[
                    package(
                        r#"{"scripts":{"start":"a","build":"b"},"dependencies":{"@react-router/dev":"7"}}"#,
                    ),
                    ("react-router.config.ts", "export default { ssr: false }"),
                ],
                &["static = \"build/client\""],
            ),
            (
                &[
                    package(r#"{"workspaces":["apps/*"],"dependencies":{"next":"16"}}"#),
                    ("apps/web/package.json", r#"{"dependencies":{"next":"16"}}"#),
                ],
                &["(cd ./apps/web && next build)"],
            ),
            (
                &[
                    package(r#"{"dependencies":{"knex":"3","mongoose":"8"}}"#),
                    ("app.js", ""),
                    ("migrations/1.js", ""),
                ],
                &[r#"release_command = ["knex", "migrate:latest"]"#, "driver for MongoDB"],
            ),
            (
                &[package(
                    r#"{"scripts":{"docs:build":"vitepress build docs"},"devDependencies":{"vitepress":"1"}}"#,
                )],
                &["static = \"docs/.vitepress/dist\"", "vitepress build docs"],
            ),
            (
                &[package(r#"{"scripts":{"build":"vitepress build"},"devDependencies":{"vitepress":"1"}}"#)],
                &["static = \".vitepress/dist\"", "npm run build"],
            ),
            (&[package(r#"{"dependencies":{"puppeteer":"24"}}"#), ("app.js", "")], &["needs a browser"]),
            (&[package("{}"), ("app.js", ""), ("mise.toml", "[tools]\nnode = '24'")], &["node = \"24\""]),
            (
                &[
                    package(r#"{"scripts":{"build":"eleventy"},"dependencies":{"@11ty/eleventy":"3"}}"#),
                    (
                        ".eleventy.js",
                        "add({ output: 'a' }); return { dir: { input: 'src', output: 'public' } }",
                    ),
                ],
                &["static = \"public\""],
            ),
            (&[vite, ("vite.config.ts", "build: { outDir: './www' }")], &["static = \"www\""]),
            (
                &[package(
                    r#"{"scripts":{"start":"astro dev","build":"astro build"},"dependencies":{"astro":"5"}}"#,
                )],
                &["static = \"dist\""],
            ),
            (&[package(r#"{"dependencies":{"astro":"5","@astrojs/node":"9"}}"#)], &["dist/server/entry.mjs"]),
            (
                &[prisma, ("prisma/schema.prisma", "provider = \"postgresql\""), ("prisma/migrations/a", "")],
                &[
                    r#"["node", "a.js"]"#,
                    "A = \"b\"",
                    "prisma generate",
                    r#"["prisma", "migrate", "deploy"]"#,
                    "Postgres",
                    "session-secret",
                ],
            ),
        ]);
    }
}
