//! Types the commands of a tutorial as they stand there.

use atoll_testkit::containers::Engine;
use atoll_testkit::{Platform, atoll_binary};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The indented blocks of a page.
pub(crate) fn code_blocks(page: &str) -> Vec<String> {
    let mut texts = vec![String::new()];
    for line in page.lines() {
        match line.strip_prefix("    ") {
            Some(code) => texts.last_mut().unwrap().push_str(&format!("{code}\n")),
            // An empty line may be within a block.
            None if line.is_empty() => texts.last_mut().unwrap().push('\n'),
            None => texts.push(String::new()),
        }
    }
    texts
        .into_iter()
        .map(|text| format!("{}\n", text.trim_matches('\n')))
        .filter(|text| text != "\n")
        .collect()
}

/// Where the reader types.
pub(crate) struct Shell<'p> {
    platform: &'p Platform,
    top: PathBuf,
    pub(crate) folder: PathBuf,
    pub(crate) said: String,
    /// The reader's container engine.
    pub(crate) engine: Option<&'p Engine>,
}

impl<'p> Shell<'p> {
    /// In a new folder, with `atoll` in its path.
    pub(crate) fn new(platform: &'p Platform, name: &str) -> Self {
        let top = platform.scratch(name);
        std::fs::create_dir(top.join("bin")).unwrap();
        std::os::unix::fs::symlink(atoll_binary(), top.join("bin/atoll")).unwrap();
        Self { platform, top: top.clone(), folder: top, said: String::new(), engine: None }
    }

    pub(crate) fn types(&mut self, line: &str) {
        let edge = &self.platform.edges()[0];
        let place = self.top.join("place");
        let ca = self.platform.public_ca().display().to_string();
        let local = line
            .replace("~/.local/state/atoll/dev/public-ca.pem", &ca)
            .replace(":8443", &format!(":{}", edge.https.port()));
        let script = format!("CA={ca}\n{local}\npwd > '{}'", place.display());
        let path = format!("{}:{}", self.top.join("bin").display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.args(["-ec", &script]).current_dir(&self.folder).env("PATH", path);
        for (name, value) in self.platform.atoll().command().get_envs() {
            if let Some(value) = value {
                command.env(name, value);
            }
        }
        self.engine.iter().for_each(|engine| engine.lend(&mut command));
        let output = command.output().unwrap();
        let said =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
        assert!(output.status.success(), "`{line}`: {}\n{said}", output.status);
        self.said.push_str(&said);
        self.folder = Path::new(std::fs::read_to_string(place).unwrap().trim()).to_owned();
    }
}
