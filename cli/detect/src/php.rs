//! PHP: Laravel, or a folder with `index.php`. A generated script serves it by FastCGI behind nginx.

use crate::folder::Folder;
use crate::program::{GeneratedFile, Program, Sqlite, owned};
use crate::version::Releases;
use atoll_model::runtime::Runtime;

const RELEASES: Releases = Releases::of(Runtime::PHP);
const SERVER_SCRIPT: &str = "atoll-php.sh";
/// PHP's own images have no nginx.
const INSTALL_NGINX: &str = "apt-get update -q && apt-get install -qy --no-install-recommends nginx unzip";
/// Neither they nor the provided PHP have Composer.
const INSTALL_COMPOSER: &str = r#"command -v composer >/dev/null || {
  php -r 'exit(copy($argv[1], $argv[2]) ? 0 : 1);' https://getcomposer.org/download/latest-2.x/composer.phar "$HOME/composer.phar"
  composer() { php "$HOME/composer.phar" "$@"; }
}"#;
const MYSQL_SIGNS: &[&str] = &["new mysqli(", "mysqli_connect(", "mysql:host="];
const SQLITE_SIGNS: &[&str] = &["new SQLite3(", "'sqlite:", "\"sqlite:"];

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let usual = ["public", "web", "."].map(str::to_owned);
    let root =
        heroku_root(folder).into_iter().chain(usual).find(|name| folder.below(name).has("index.php"))?;
    let is_laravel = folder.has("artisan");
    let mut program = Program::new(if is_laravel { "Laravel" } else { "PHP" })
        .run(&["sh", SERVER_SCRIPT, "127.0.0.1:$PORT", &atoll_import::literal(&root)])
        .build_step(&format!("sh {SERVER_SCRIPT} --check"));
    let text = include_str!("php-server.sh.in").to_owned();
    program.generated.push(GeneratedFile { path: SERVER_SCRIPT.to_owned(), text });
    program.image_setup.push(INSTALL_NGINX);
    let composer = folder.read_json("composer.json");
    if composer.is_some() && (folder.has("composer.lock") || !folder.uploads("vendor")) {
        program = program.build_step(INSTALL_COMPOSER);
        program = program.build_step("composer validate --no-check-all --no-check-publish");
        program = program.build_step("composer install --no-dev --no-interaction --optimize-autoloader");
    }
    if is_laravel {
        program = program.variable("APP_ENV", "production").variable("LOG_CHANNEL", "stderr");
        program = crate::node::with_assets(folder, program);
        program.secrets.insert("APP_KEY".to_owned(), 32);
        program.release_command = owned(&["php", "artisan", "migrate", "--force"]);
        program.sqlite = Some(Sqlite::InInstance);
    } else if folder.below(&root).has(".htaccess") {
        program = program.note(format!(
            "warning: nginx does not read .htaccess; unknown paths go to index.php, and other rules, such as those that \
             deny access, belong in {SERVER_SCRIPT}"
        ));
    }
    let uses = |signs: &[&str]| signs.iter().any(|sign| folder.sources().contain(sign));
    if uses(SQLITE_SIGNS) {
        program.sqlite = Some(Sqlite::InInstance);
    }
    if uses(MYSQL_SIGNS) {
        program = program.note(
            "warning: the app uses MySQL, for which neither the provided PHP nor its image has a driver: use a Dockerfile \
             or hosts with `php-mysql`, and `atoll add mysql`",
        );
    }
    let required = composer.as_ref().and_then(|json| json["require"]["php"].as_str()).map(str::to_owned);
    let version = RELEASES.named([required]);
    Some(program.runtime("php", &version.required, format!("php:{}-fpm", version.tag)))
}

/// The document root in a Procfile for Heroku's servers, which is their last argument.
fn heroku_root(folder: &Folder<'_>) -> Option<String> {
    let procfile = folder.read("Procfile")?;
    let line = procfile.lines().find(|line| line.contains("heroku-php-"))?;
    let root = line.split_whitespace().last()?.trim_end_matches('/');
    (!root.contains("..") && !root.starts_with('/')).then(|| root.to_owned())
}

#[cfg(test)]
mod tests {
    use crate::ContainerEngine;
    use crate::tests::{check, check_with};

    #[test]
    fn laravel_s_assets_are_built() {
        let package =
            ("package.json", r#"{"scripts":{"build":"vite build"},"devDependencies":{"vite":"7"}}"#);
        let files = &[("artisan", ""), ("public/index.php", ""), package];
        check(&[(files, &["node = \"*\"", "npm install\nnpm run build"])]);
        check_with(ContainerEngine::Present, &[(files, &["nodejs npm", "npm run build", "!node ="])]);
    }

    #[test]
    fn cases() {
        let composer = ("composer.json", r#"{"require":{"php":"^8.2"}}"#);
        check(&[
            (
                &[("index.php", "")],
                &["\"127.0.0.1:$PORT\", \".\"]", "--check", "atoll-php.sh:\n", "!apt-get"],
            ),
            (&[("index.php", ""), composer], &["composer install", "\">=8.2\"", "!warning"]),
            (&[("index.php", "new PDO('sqlite:a.db')")], &["to SQLite is lost"]),
            (&[("index.php", ""), ("lib/db.php", "new mysqli($host)")], &["uses MySQL"]),
            (&[("index.php", ""), (".htaccess", "")], &["does not read .htaccess"]),
            (
                &[("site/index.php", ""), ("Procfile", "web: vendor/bin/heroku-php-apache2 site/")],
                &["$PORT\", \"site\"]"],
            ),
            (
                &[("public/index.php", ""), ("artisan", ""), composer],
                &["length = 32", "migrate --force && exec sh atoll-php.sh"],
            ),
        ]);
        check_with(
            ContainerEngine::Present,
            &[
                (&[("index.php", "")], &["php:8.4-fpm", "0.0.0.0:$PORT", "nginx unzip", "!composer.phar"]),
                (&[("index.php", ""), composer], &["composer.phar"]),
            ],
        );
    }
}
