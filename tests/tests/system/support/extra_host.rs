//! A second host in the region `cdg`.

use atoll_testkit::{Platform, processes, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// A second host at a site, run by the test.
pub(crate) struct ExtraHost {
    child: Child,
    log: PathBuf,
}

impl ExtraHost {
    pub(crate) fn join(platform: &Platform, name: &str) -> Self {
        let create = ["tokens", "create", "--role", "host", "--site", "cdg1", "--node", name];
        Self::join_with(platform, name, &platform.operator().run(&create).expect_code(0).stdout)
    }

    pub(crate) fn join_with(platform: &Platform, name: &str, token: &str) -> Self {
        let folder = platform.scratch(name);
        fs::write(folder.join("token"), token.trim()).unwrap();
        let control = platform.setting("cdg1-control", "control", "node_plane_listen");
        let seed = platform.setting("cdg1-control", "gossip", "listen");
        let text = format!(
            "name = {name:?}\nsite = \"cdg1\"\nregion = \"cdg\"\nroles = [\"host\"]\ndata_dir = {:?}\n\
             [join]\ncontrol = [{control:?}]\ntoken_file = {:?}\n[gossip]\nseeds = [{seed:?}]\n\
             [host]\nsandbox = \"off\"\nstop_instances_on_exit = true\n",
            folder.join("data"),
            folder.join("token")
        );
        fs::write(folder.join("node.toml"), text).unwrap();
        let log = folder.join("log");
        let host = Self { child: spawn(platform, &log), log };
        wait_until(&format!("{name} has joined"), SOON, || {
            let is_it = |node: &Value| node["name"] == name && node["state"] == "alive";
            platform.operator_api("/v1/nodes").as_array().unwrap().iter().any(is_it)
        });
        host
    }

    /// Kills the node and the given processes of its instances, as a power cut does.
    pub(crate) fn power_off(&mut self, instances: &[u32]) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        instances.iter().copied().for_each(processes::kill);
    }

    pub(crate) fn power_on(&mut self, platform: &Platform) {
        self.child = spawn(platform, &self.log);
    }

    /// Joins again after a removal, by the manual's steps.
    pub(crate) fn rejoin(mut self, platform: &Platform, name: &str) -> Self {
        self.power_off(&[]);
        fs::remove_dir_all(self.log.with_file_name("data/identity")).unwrap();
        Self::join(platform, name)
    }

    /// The node's log since its last start.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

fn spawn(platform: &Platform, log: &Path) -> Child {
    let output = fs::File::create(log).unwrap();
    let mut command = platform.anonymous().command();
    command.arg("node").arg("--config").arg(log.with_file_name("node.toml"));
    command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap()
}

impl Drop for ExtraHost {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.log.display(), fs::read_to_string(&self.log).unwrap_or_default());
        }
        // Gently, so that its instances end with it.
        if matches!(self.child.try_wait(), Ok(None)) {
            processes::signal(self.child.id(), Signal::TERM);
        }
        let _reaped = self.child.wait();
    }
}
