//! Finds the places among a program's files in which it keeps its users' data, so that they become volumes.

use crate::folder::Folder;
use crate::program::{Program, Sqlite};
use crate::sources::Sources;
use atoll_bundle::is_database_file;
use std::path::Path;

const SKIPPED: &[&str] = &["node_modules", "vendor", "venv", "docs", "examples", "test", "tests"];
/// How programs receive files.
const UPLOAD_SIGNS: &[&str] = &["multer", "express-fileupload", "request.files", "UploadFile", "FileField("];
/// Where programs make a folder for uploads.
const UPLOAD_FOLDERS: &[&str] = &["static/uploads", "public/uploads", "uploads"];
/// A volume would hide later changes of these files.
const CODE_ENDINGS: &[&str] = &[".py", ".js", ".ts", ".jsx", ".tsx", ".html", ".php", ".rb", ".go", ".rs"];

pub(crate) fn add(folder: &Folder<'_>, program: &mut Program) {
    // Django's generated settings put its data into a volume.
    if program.site.is_some() || program.has_generated_settings() {
        return;
    }
    let (sources, paths) = (folder.sources(), folder.paths(SKIPPED));
    if program.sqlite == Some(Sqlite::InInstance) {
        program.sqlite_file = database_file(folder, &paths, sources);
    }
    if let Some(path) = upload_folder(&paths, sources) {
        program.notes.push(format!("note: {path}/ is a volume, so that uploads outlast a deploy"));
        program.volume_paths.insert("uploads", path);
    }
}

/// The deployed database that the source names. The program may not write to it until a user does, so that its host
/// would find it too late.
fn database_file(folder: &Folder<'_>, paths: &[String], sources: &Sources) -> Option<String> {
    let is_database = |path: &&String| {
        let name = path.rsplit('/').next().unwrap_or(path);
        is_database_file(name) && sources.contain(name) && !is_ignored(folder, path)
    };
    match Vec::from_iter(paths.iter().filter(is_database))[..] {
        [path] => Some(path.clone()),
        _ => None,
    }
}

fn is_ignored(folder: &Folder<'_>, path: &str) -> bool {
    let list = folder.read(".gitignore").unwrap_or_default();
    let mut patterns = list.lines().map(|line| line.trim().trim_matches('/'));
    patterns.any(|pattern| {
        pattern == path
            || path.split('/').any(|name| name == pattern)
            || pattern.strip_prefix("*.").is_some_and(|ending| path.rsplit('.').next() == Some(ending))
    })
}

fn upload_folder(paths: &[String], sources: &Sources) -> Option<String> {
    UPLOAD_SIGNS.iter().any(|sign| sources.contain(sign)).then_some(())?;
    let has_code = |folder: &str| {
        let mut files = paths.iter().filter(|path| Path::new(path).starts_with(folder));
        files.any(|path| CODE_ENDINGS.iter().any(|ending| path.ends_with(ending)))
    };
    let present = paths.iter().map(String::as_str).filter(|path| path.rsplit('/').next() == Some("uploads"));
    let is_named = |folder: &&str| {
        let starts = ["'", "\"", "'./", "\"./"].map(|quote| format!("{quote}{folder}"));
        starts
            .iter()
            .any(|start| ["'", "\"", "/'", "/\""].iter().any(|end| sources.contain(&format!("{start}{end}"))))
    };
    let named = UPLOAD_FOLDERS.iter().copied().filter(is_named);
    present.chain(named).find(|folder| !has_code(folder)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use crate::ContainerEngine;
    use crate::tests::{check, check_with};

    #[test]
    fn cases() {
        let app = ("app.py", "import sqlite3\napp = Flask('a')\nconnect('notes.db')");
        let (file, volume) = (("data/notes.db", ""), r#"{ name = "database", path = "data/notes.db" }"#);
        let receiver = ("app.py", "app = Flask('a')\nrequest.files['a'].save('static/uploads/' + name)");
        check(&[
            (&[app, file, ("other.db", "")], &[volume, "!is lost"]),
            (&[app, file, (".gitignore", "*.db")], &["!volume ="]),
            (&[app, file, ("requirements.txt", "psycopg")], &["!volume ="]),
            (&[receiver], &[r#"volume = [{ name = "uploads", path = "static/uploads" }]"#]),
            (&[receiver, ("web/uploads/a.png", "")], &[r#"path = "web/uploads""#]),
            (&[receiver, ("static/uploads/views.py", "")], &["!volume ="]),
            (&[("app.py", "app = Flask('a')\nlist('uploads')")], &["!volume ="]),
            (&[receiver, ("Procfile", "web: a\nwork: b")], &["port = false\n\n[service.work.build]"]),
            (
                &[("apps/api/app.py", app.1), ("apps/api/notes.db", "")],
                &["context = \"apps/api\"", r#"path = "notes.db""#],
            ),
        ]);
        // In a container, a single file can't be a volume.
        check_with(ContainerEngine::Present, &[(&[app], &["!image"]), (&[receiver], &["image", "volume ="])]);
        check_with(ContainerEngine::Required, &[(&[app, file], &["image", "!volume =", "is lost"])]);
    }
}
