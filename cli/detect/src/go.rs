//! Go: the main package of a module.

use crate::folder::Folder;
use crate::port;
use crate::program::{Database, Program, built_program, owned, quoted};
use crate::version::Releases;
use atoll_model::runtime::Runtime;

const RELEASES: Releases = Releases::of(Runtime::GO);
const DRIVERS: &[(Database, &[&str])] = &[
    (Database::Postgres, &["github.com/jackc/pgx", "github.com/lib/pq", "gorm.io/driver/postgres"]),
    (Database::Mysql, &["github.com/go-sql-driver/mysql", "gorm.io/driver/mysql"]),
    (Database::Redis, &["/go-redis", "github.com/gomodule/redigo"]),
];

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let text = folder.read("go.mod").filter(|_| !is_hugo(folder))?;
    let directive =
        |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    let module = directive("module ")?.trim_matches('"');
    let is_version = |part: &&str| part.strip_prefix('v').is_some_and(|number| number.parse::<u32>().is_ok());
    let name = module.rsplit('/').find(|part| !is_version(part) && !part.is_empty())?;
    let mut commands = folder.below("cmd").names();
    commands.retain(|command| !folder.has("main.go") && folder.has(&format!("cmd/{command}/main.go")));
    let command = [name, "server", "web", "api"]
        .into_iter()
        .find(|usual| commands.iter().any(|command| command == usual));
    let (name, package) = match command.or_else(|| commands.first().map(String::as_str)) {
        Some(command) => (command, format!("./cmd/{command}")),
        None if is_library(folder) => return None,
        None => (name, ".".to_owned()),
    };
    let step = format!("go build -o {} {}", quoted(&format!("bin/{name}")), quoted(&package));
    // The other modules of a workspace must be uploaded too.
    let is_member = !folder.path().is_empty() && folder.top().has("go.work");
    let step = if is_member { format!("(cd ./{} && {step})", quoted(folder.path())) } else { step };
    let mut program = Program::new("Go").run(&[&built_program(name)]).build_step(&step);
    if !is_member {
        program = crate::node::with_assets_first(folder, program);
    }
    program.builds_at_root = is_member;
    program.build_mut().path = owned(&["bin"]);
    let main = folder.below(package.trim_start_matches("./")).read("main.go");
    program.port = main.as_deref().and_then(port::of_source);
    let version = RELEASES.named([directive("go ").map(|least| format!(">={least}"))]);
    let is_direct =
        |name: &str| text.lines().any(|line| line.contains(name) && !line.contains("// indirect"));
    Some(program.drivers(DRIVERS, is_direct).runtime(
        "go",
        &version.required,
        format!("golang:{}", version.tag),
    ))
}

fn is_library(folder: &Folder<'_>) -> bool {
    let names = folder.names().into_iter().filter(|name| name.ends_with(".go"));
    let files = Vec::from_iter(names.filter_map(|name| folder.read(&name)));
    let packages =
        || files.iter().filter_map(|code| code.lines().find_map(|line| line.strip_prefix("package ")));
    packages().next().is_some() && packages().all(|package| package.split_whitespace().next() != Some("main"))
}

/// Hugo keeps a site's themes in `go.mod`.
pub(crate) fn is_hugo(folder: &Folder<'_>) -> bool {
    folder.first(&["hugo.toml", "hugo.yaml", "hugo.json", "config/_default"]).is_some()
        && folder.first(&["main.go", "cmd"]).is_none()
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        check(&[
            (
                &[("go.mod", "module example.com/me/shop/v2\n\ngo 1.24.1\n")],
                &["[\"./bin/shop\"]", "-o bin/shop .", "\">=1.24\""],
            ),
            (
                &[("go.mod", "module shop\n"), ("cmd/a/main.go", ""), ("cmd/api/main.go", "Run(\":81\")")],
                &["./cmd/api", "port = 81"],
            ),
            (
                &[("go.mod", "module a\nrequire github.com/lib/pq v1\nx/go-redis // indirect")],
                &["Postgres", "!Redis"],
            ),
            (
                &[
                    ("api/go.mod", "module api"),
                    ("shared/go.mod", "module shared"),
                    ("shared/a.go", "package shared"),
                ],
                &["bin/api", "!bin/shared"],
            ),
            (
                &[("go.work", ""), ("api/go.mod", "module api")],
                &["(cd ./api && go build", "cd api && exec ./bin/api"],
            ),
            (&[("go.mod", "module $(id)")], &["-o 'bin/$(id)'", "./bin/$$(id)"]),
        ]);
    }
}
