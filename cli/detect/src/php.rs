//! PHP: Laravel, or a folder with `index.php`.

use crate::folder::Folder;
use crate::program::{DOCUMENT_ROOT, Program, Sqlite, owned};
use crate::version::Releases;

const RELEASES: Releases = Releases { default: &[8, 4] };
/// The server sends every file below its root.
const REMOVE_HIDDEN: &str =
    "find . \\( -name '.?*' ! -name .well-known -o -name atoll.toml \\) -prune -exec rm -rf {} +";

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let root = ["public", "web", "."].into_iter().find(|name| folder.below(name).has("index.php"))?;
    let is_laravel = folder.has("artisan");
    let mut program = Program::new(if is_laravel { "Laravel" } else { "PHP" })
        .run(&["php", "-S", "127.0.0.1:$PORT", "-t", root])
        .variable("PHP_CLI_SERVER_WORKERS", "4")
        .note("note: this is PHP's built-in server; for production traffic, add a Dockerfile with PHP-FPM or FrankenPHP");
    let composer = folder.read_json("composer.json");
    let required = composer.as_ref().and_then(|json| json["require"]["php"].as_str()).map(str::to_owned);
    let version = RELEASES.named([required]);
    let mut image = format!("php:{}-cli", version.tag);
    if composer.is_some() && (folder.has("composer.lock") || !folder.uploads("vendor")) {
        program = program.build_step("composer validate --no-check-all --no-check-publish");
        program = program.build_step("composer install --no-dev --no-interaction --optimize-autoloader");
        // PHP's own images have no Composer.
        image = "composer:2".to_owned();
    }
    if is_laravel {
        program = program.variable("APP_ENV", "production").variable("LOG_CHANNEL", "stderr");
        program.secrets.insert("APP_KEY".to_owned(), 32);
        program.release_command = owned(&["php", "artisan", "migrate", "--force"]);
        program.sqlite = Some(Sqlite::InInstance);
    }
    program = program.runtime("php", &version.required, image);
    if root == "." {
        program.files = owned(DOCUMENT_ROOT);
        program.cleanup = Some(REMOVE_HIDDEN);
    }
    Some(program)
}

#[cfg(test)]
mod tests {
    use crate::ContainerEngine;
    use crate::tests::{check, check_with};

    #[test]
    fn cases() {
        let composer = ("composer.json", r#"{"require":{"php":"^8.2"}}"#);
        check(&[
            (&[("index.php", "")], &["\"!.*\"", "!build"]),
            (&[("index.php", ""), composer], &["composer install", "-exec rm", "\">=8.2\""]),
            (&[("web/index.php", ""), ("Procfile", "web: heroku-php-apache2 web/")], &["\"-t\", \"web\""]),
            (
                &[("public/index.php", ""), ("artisan", ""), composer],
                &["length = 32", "migrate --force && exec php", "!-exec rm"],
            ),
        ]);
        check_with(ContainerEngine::Present, &[(&[("index.php", "")], &["php:8.4-cli", "-exec rm"])]);
    }
}
