//! Ruby: Rails, or another Rack application.

use crate::folder::Folder;
use crate::program::{Database, Program, Sqlite, owned};
use crate::version::{self, Releases, Version};
use atoll_model::runtime::Runtime;

const RELEASES: Releases = Releases::of(Runtime::RUBY);
/// What Bundler reads.
const INSTALL_FILES: &[&str] = &["Gemfile", "Gemfile.lock", "vendor/cache", ".ruby-version"];
const DRIVERS: &[(Database, &[&str])] = &[
    (Database::Postgres, &["pg"]),
    (Database::Mysql, &["mysql2", "trilogy"]),
    (Database::Redis, &["redis", "sidekiq"]),
];

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let gemfile = folder.read("Gemfile")?;
    let arguments = |call: &'static str| {
        let lines = gemfile.lines().filter_map(move |line| line.trim_start().strip_prefix(call));
        lines.filter_map(|rest| rest.split(['"', '\'']).nth(1))
    };
    let uses = |name: &str| arguments("gem ").any(|gem| gem == name);
    let mut program = if folder.has("bin/rails") {
        rails(folder, &uses)
    } else if !folder.has("config.ru") && uses("sinatra") && folder.has("app.rb") {
        Program::new("Sinatra").run(&["bundle", "exec", "ruby", "app.rb", "-o", "127.0.0.1", "-p", "$PORT"])
    } else if !folder.has("config.ru") {
        Program::new("Ruby")
    } else if uses("puma") {
        Program::new("Ruby, with Puma").run(&["bundle", "exec", "puma", "-b", "tcp://127.0.0.1:$PORT"])
    } else {
        Program::new("Ruby, with Rack").run(&["bundle", "exec", "rackup", "-o", "127.0.0.1", "-p", "$PORT"])
    };
    if folder.has("package.json") || uses("execjs") {
        program = program.note("warning: the build provides no Node; if the app needs it, add `node` to `build.runtime`, or use a Dockerfile");
    }
    program = program.variable("RACK_ENV", "production");
    program = program.variable("BUNDLE_PATH", "vendor/bundle").variable("BUNDLE_WITHOUT", "development:test");
    let (env, is_locked) = (program.env.clone(), folder.uploads("Gemfile.lock"));
    let build = program.build_mut();
    build.args.extend(env);
    build.install =
        Some(if is_locked { "BUNDLE_FROZEN=true bundle install" } else { "bundle install" }.to_owned());
    if is_locked && !["path:", "file:", "gemspec"].iter().any(|local| gemfile.contains(local)) {
        let files = INSTALL_FILES.iter().filter(|name| folder.uploads(name));
        build.install_files = files.map(|name| (*name).to_owned()).collect();
    }
    let named = [
        folder.read(".ruby-version"),
        version::of_tool(folder, "ruby"),
        arguments("ruby ").next().map(str::to_owned),
    ];
    // Bundler refuses another patch level than the Gemfile's.
    let pinned = arguments("ruby ").next().and_then(|text| match text {
        ".ruby-version" => Version::exact(folder.read(text)?.trim().trim_start_matches("ruby-")),
        _ => Version::exact(text),
    });
    let version = pinned.unwrap_or_else(|| RELEASES.named(named));
    Some(program.drivers(DRIVERS, uses).runtime("ruby", &version.required, format!("ruby:{}", version.tag)))
}

fn rails(folder: &Folder<'_>, uses: &dyn Fn(&str) -> bool) -> Program {
    let mut program = Program::new("Rails")
        .run(&["bundle", "exec", "rails", "server", "-b", "127.0.0.1", "-p", "$PORT"])
        .variable("RAILS_ENV", "production")
        .variable("RAILS_LOG_TO_STDOUT", "1")
        .variable("RAILS_SERVE_STATIC_FILES", "1");
    program.secrets.insert("SECRET_KEY_BASE".to_owned(), 64);
    if folder.has("app/assets") {
        program =
            program.build_step("SECRET_KEY_BASE=only-for-the-build bundle exec rails assets:precompile");
    }
    if folder.has("config/database.yml") {
        program.release_command = owned(&["bundle", "exec", "rails", "db:prepare"]);
    }
    program.sqlite = uses("sqlite3").then_some(Sqlite::InInstance);
    program
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let (rails, database) = (("bin/rails", ""), ("config/database.yml", ""));
        check(&[
            (
                &[("Gemfile", "ruby '3.3.1'\ngem 'pg'"), rails, database, ("app/assets/a", "")],
                &["release_command", "assets:precompile", "secret-key-base", "ruby = \"3.3.1\"", "Postgres"],
            ),
            (
                &[("Gemfile", "gem 'sqlite3'\n# gem 'redis'"), rails, database],
                &["db:prepare && exec", "is lost", "!Redis"],
            ),
            (
                &[("Gemfile", "gem \"puma\""), ("Gemfile.lock", ""), ("config.ru", "")],
                &["\"puma\"", "BUNDLE_FROZEN"],
            ),
            (
                &[
                    ("Gemfile", "gem 'sinatra'"),
                    ("Gemfile.lock", ""),
                    ("app.rb", ""),
                    ("vendor/cache/a.gem", ""),
                ],
                &["\"ruby\", \"app.rb\"", "\"Gemfile.lock\", \"vendor/cache\"]"],
            ),
            (
                &[("Gemfile", "ruby file: '.ruby-version'"), rails, (".ruby-version", "3.4.2\n")],
                &["\"3.4.2\""],
            ),
            (&[("Gemfile", "ruby '~> 3.3.1'"), rails], &["ruby = \"3.3\""]),
            (&[("Gemfile", "gem 'jekyll'"), ("index.html", "")], &["static = "]),
        ]);
    }
}
