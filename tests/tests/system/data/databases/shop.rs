//! An app whose databases are a few keys of its manifest.

use super::{CLIENT, Database, SHOP, rows};
use atoll_testkit::{Atoll, CliOutput, Options, Platform};
use std::fs;
use std::path::PathBuf;

/// An app with a database, and a second one that stands for another provider's server.
pub(super) struct Shop {
    pub(super) platform: Platform,
    pub(super) atoll: Atoll,
    pub(super) folder: PathBuf,
    pub(super) database: &'static Database,
}

impl Shop {
    pub(super) fn start(options: Options, database: &'static Database, runtime: &str, keys: &str) -> Self {
        let platform = Platform::start(options);
        let (atoll, folder) =
            (platform.atoll(), platform.manifest("shop", &SHOP.replace("manifest = 1", "manifest = 2")));
        fs::write(folder.join("client.py"), CLIENT).unwrap();
        for (name, variable) in [(database.kind, database.variable), ("other", "SOURCE")] {
            let add = ["add", database.kind, "--name", name, "--variable", variable, "--runtime", runtime];
            let _done = atoll.run_in(&folder, &add).expect_code(0);
        }
        let text = fs::read_to_string(folder.join("atoll.toml")).unwrap();
        assert!(text.lines().count() < 30, "{text}");
        fs::write(folder.join("atoll.toml"), text.replacen("{ engine", &format!("{{ {keys}, engine"), 1))
            .unwrap();
        platform.deploy(&folder);
        Self { platform, atoll, folder, database }
    }

    pub(super) fn run(&self, words: &str) -> CliOutput {
        self.atoll.run_in(&self.folder, &Vec::from_iter(words.split(' ')))
    }

    pub(super) fn query(&self, text: &str) -> String {
        self.database.connect(&self.atoll, text).expect_code(0).stdout
    }

    pub(super) fn write(&self, row: u64) {
        self.query(&(self.database.write.replace('&', &row.to_string()).replace(r"\n", "\n") + "\n"));
    }

    pub(super) fn rows(&self) -> Option<u64> {
        rows(&self.database.read_by_url(&self.atoll).expect_code(0))
    }
}

pub(super) fn on_hosts() -> Options {
    Options::regions(&["was"]).arguments(&["--engine", "unix:///nonexistent/podman.sock", "--sandbox"])
}
