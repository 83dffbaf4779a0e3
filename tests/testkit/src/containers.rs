//! A container engine and a registry of the test's own: podman and Debian's docker-registry, with all their files in one
//! folder. Containers get no network but their own loopback.

mod dockerd;
mod stock;

pub use dockerd::Dockerd;

use crate::wait::{wait_for, wait_until};
use crate::{processes, watchdog};
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const SOON: Duration = Duration::from_secs(30);
/// The registry's only user.
pub const REGISTRY_USER: &str = "ci";
/// That user's password.
pub const REGISTRY_PASSWORD: &str = "correct horse";
const REGISTRY_PASSWORD_HASH: &str = "$2b$04$7mMODLv0NsPHN0miP6.YveW1pxhWZOCDfjeQgrUQ6hAeWX.OfmbOW";

/// The engine and the registry. Both end with it, as do all containers.
#[derive(Debug)]
pub struct Engine {
    folder: TempDir,
    service: Option<Child>,
    registry: Option<Child>,
    registry_port: u16,
    /// Whether the registry has the images of `tests/images`, for everybody.
    has_stock: bool,
}

impl Engine {
    /// Starts both. Returns `None`, with the reason in the output, where that can't be.
    ///
    /// # Panics
    /// When they are installed and don't start.
    #[must_use]
    pub fn start() -> Option<Self> {
        Self::start_with(false)
    }

    /// As [`Self::start`], with a registry that stands in for Docker Hub.
    ///
    /// # Panics
    /// When its images can't be built.
    #[must_use]
    pub fn with_stock_images() -> Option<Self> {
        let engine = Self::start_with(true)?;
        watchdog::without_limit(|| stock::provide(&engine));
        Some(engine)
    }

    /// Options for a platform that uses this engine, and its registry as Docker Hub's mirror.
    #[must_use]
    pub fn options(&self, regions: &[&'static str]) -> crate::Options {
        let ca = self.registry_ca().display().to_string();
        let arguments =
            ["--engine", &self.url(), "--docker-hub-mirror", &self.registry(), "--registry-ca", &ca];
        crate::Options::regions(regions).arguments(&arguments)
    }

    fn start_with(has_stock: bool) -> Option<Self> {
        if !crate::require::all(&["root", "containers", "busybox"]) {
            return None;
        }
        let folder = tempfile::Builder::new().prefix("atoll-").tempdir_in("/tmp").unwrap();
        watchdog::watch(folder.path());
        let registry_port = crate::free_port();
        let mut engine = Self { folder, service: None, registry: None, registry_port, has_stock };
        engine.write_settings();
        engine.start_registry();
        let log = File::create(engine.path("podman.log")).unwrap();
        let mut service = engine.podman();
        // conmon leaves a file where it runs when a container needs too much memory.
        service.current_dir(engine.folder.path()).args(["system", "service", "--time=0"]).arg(engine.url());
        engine.service = Some(service.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        let socket = engine.path("s.sock");
        wait_until("podman listens", SOON, || socket.exists());
        Some(engine)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The engine's address, for `[host] engine`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("unix://{}", self.path("s.sock").display())
    }

    /// The registry's host and port.
    #[must_use]
    pub fn registry(&self) -> String {
        format!("localhost:{}", self.registry_port)
    }

    /// The registry's certificate, which is its own CA.
    #[must_use]
    pub fn registry_ca(&self) -> PathBuf {
        self.path("registry.pem")
    }

    fn write_settings(&self) {
        let root = self.folder.path().display();
        let write = |name: &str, text: String| fs::write(self.path(name), text).unwrap();
        let wrapper = format!("{}/infra/podman/runc", crate::table::ROOT);
        let limits = r#"default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]"#;
        write(
            "containers.conf",
            format!(
                "[containers]\nnetns = \"none\"\n{limits}\n[engine]\nruntime = \"runc\"\nexit_command_delay = 20\nevents_logger = \"file\"\n\
                 [engine.runtimes]\nrunc = [{wrapper:?}]\n"
            ),
        );
        // `vfs` works on every file system, and copies the whole image for each container.
        let driver = if self.has_stock { "overlay" } else { "vfs" };
        let storage = |graph: &str, run: &str| {
            let options =
                if self.has_stock { "[storage.options.overlay]\nskip_mount_home = \"true\"\n" } else { "" };
            format!(
                "[storage]\ndriver = \"{driver}\"\ngraphroot = \"{root}/{graph}\"\nrunroot = \"{root}/{run}\"\n{options}"
            )
        };
        write("developer.conf", storage("built", "build"));
        write("storage.conf", storage("storage", "run"));
        let mirror = format!("[[registry]]\nprefix = \"docker.io\"\nlocation = \"{}\"\n", self.registry());
        write("registries.conf", format!("unqualified-search-registries = [\"docker.io\"]\n{mirror}"));
        let (images, auth) = match self.has_stock {
            true => (stock::storage(), String::new()),
            false => (
                self.path("images"),
                format!("auth: {{ htpasswd: {{ realm: test, path: {root}/users }} }}\n"),
            ),
        };
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        write("registry.pem", made.cert.pem());
        write("registry.key", made.signing_key.serialize_pem());
        write("users", format!("{REGISTRY_USER}:{REGISTRY_PASSWORD_HASH}\n"));
        write(
            "registry.yml",
            format!(
                "version: 0.1\nlog: {{ level: error }}\nstorage: {{ filesystem: {{ rootdirectory: {} }} }}\n\
                 http:\n  addr: 127.0.0.1:{}\n  tls: {{ certificate: {root}/registry.pem, key: {root}/registry.key }}\n\
                 {auth}",
                images.display(),
                self.registry_port
            ),
        );
    }

    /// Starts the registry, at the same port each time.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start_registry(&mut self) {
        let log = File::create(self.path("registry.log")).unwrap();
        let mut registry = Command::new("docker-registry");
        registry.arg("serve").arg(self.path("registry.yml")).stdin(Stdio::null());
        self.registry = Some(registry.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        wait_until("the registry listens", SOON, || {
            TcpStream::connect(("127.0.0.1", self.registry_port)).is_ok()
        });
    }

    /// Stops the engine's API. Its socket and its containers stay, as after `systemctl stop`.
    pub fn stop_service(&mut self) {
        if let Some(mut service) = self.service.take() {
            let _ended = (service.kill(), service.wait());
        }
    }

    /// Counts the processes that monitor a command in one of its containers.
    #[must_use]
    pub fn command_monitors(&self) -> usize {
        let folder = self.folder.path().to_string_lossy();
        let lines = fs::read_dir("/proc").into_iter().flatten().flatten();
        let lines = lines.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
        lines.filter(|line| line.contains("--exec-process-spec") && line.contains(&*folder)).count()
    }

    /// Stops the registry.
    pub fn stop_registry(&mut self) {
        if let Some(mut registry) = self.registry.take() {
            let _ended = (registry.kill(), registry.wait());
        }
    }

    /// The command `podman`, with this engine's files.
    #[must_use]
    pub fn podman(&self) -> Command {
        let mut command = Command::new("podman");
        command
            .stdin(Stdio::null())
            .env("CONTAINERS_CONF", self.path("containers.conf"))
            .env("CONTAINERS_STORAGE_CONF", self.path("storage.conf"))
            .env("CONTAINERS_REGISTRIES_CONF", self.path("registries.conf"))
            .env("SSL_CERT_FILE", self.registry_ca())
            .env("HOME", self.folder.path())
            .env("XDG_RUNTIME_DIR", self.folder.path());
        command
    }

    /// Makes a command such as `atoll deploy` use podman as on a developer's machine, with images of its own.
    pub fn lend(&self, command: &mut Command) {
        let podman = self.podman();
        for (name, value) in podman.get_envs().filter_map(|(name, value)| Some((name, value?))) {
            if name != "HOME" {
                command.env(name, value);
            }
        }
        command.env("CONTAINERS_STORAGE_CONF", self.path("developer.conf"));
    }

    /// Runs podman and returns its output.
    ///
    /// # Panics
    /// When it fails.
    pub fn run(&self, arguments: &[&str]) -> String {
        let output = self.podman().args(arguments).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "podman {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        said
    }

    /// Builds an image of busybox and these files, whose command is `/start`, a shell script, and pushes it. Returns its
    /// reference.
    ///
    /// # Panics
    /// When that fails.
    pub fn push(&self, name: &str, processor: &str, files: &[(&str, &str)]) -> String {
        let folder = tempfile::tempdir_in(self.folder.path()).unwrap();
        write_image(folder.path(), files);
        let reference = format!("{}/{name}", self.registry());
        let path = folder.path().to_str().unwrap();
        self.run(&["build", "--network", "none", "--arch", processor, "-t", &reference, path]);
        self.run(&["push", "--creds", &format!("{REGISTRY_USER}:{REGISTRY_PASSWORD}"), &reference]);
        // Hosts have to pull it.
        self.run(&["rmi", "-f", &reference]);
        reference
    }

    /// Names of all containers, also of those that have ended.
    #[must_use]
    pub fn containers(&self) -> Vec<String> {
        let names = self.run(&["ps", "-a", "--format", "{{.Names}}"]);
        names.lines().map(str::to_owned).collect()
    }
}

/// Writes a folder with a `Dockerfile` for busybox and these files. `/start` is its command.
///
/// # Panics
/// When that fails.
pub fn write_image(folder: &Path, files: &[(&str, &str)]) {
    let busybox = wait_for("busybox", SOON, || {
        ["/bin/busybox", "/usr/bin/busybox"].map(PathBuf::from).into_iter().find(|path| path.exists())
    });
    fs::copy(busybox, folder.join("busybox")).unwrap();
    for (name, text) in files {
        let path = folder.join("root").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(&path, mode).unwrap();
    }
    let lines =
        "FROM scratch\nCOPY busybox /bin/busybox\nCOPY busybox /bin/sh\nCOPY root /\nCMD [\"/start\"]\n";
    fs::write(folder.join("Dockerfile"), lines).unwrap();
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stop_registry();
        let _removed = self.podman().args(["rm", "-af", "-t0"]).output();
        if let Some(mut service) = self.service.take() {
            let _ended = (service.kill(), service.wait());
        }
        processes::of_folder(self.folder.path()).into_iter().for_each(processes::kill);
    }
}
