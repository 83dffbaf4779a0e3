//! Builds on the platform: commands with the host's toolchains, and Dockerfiles.

use atoll_testkit::containers::Engine;
use atoll_testkit::{CliOutput, Options, Platform, processes, require, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const HEAD: &str = "manifest = 1\napp = \"shop\"\nregions = { cdg = { min = 1 }, was = { min = 1 } }\n";
/// Makes a virtual environment with a script, as pip writes it.
const INSTALL: &str = r##"python3 -m venv --without-pip .venv
printf '#!%s\n' "$PWD/.venv/bin/python3" | cat - serve.py > .venv/bin/serve
chmod +x .venv/bin/serve
echo run >> "$HOME/installs"; wc -l < "$HOME/installs" > installs; test ! -e text
"##;
const SERVE: &str = "import http.server as h, os, sys
assert sys.prefix == os.path.abspath('.venv'), sys.prefix
h.HTTPServer(('127.0.0.1', int(os.environ['PORT'])), h.SimpleHTTPRequestHandler).serve_forever()
";
const PYTHON: &str = r#"runtime = { python = ">=3.8" }
install = "sh -e install.sh"
install_files = ["install.sh", "serve.py"]
command = 'echo "$(cat text) $MODE ${#TOKEN} ${DB:-none} $(ls -A | xargs)" > page'
path = [".venv/bin"]
args = { MODE = "fast" }
secrets = { TOKEN = "token" }
"#;
/// BuildKit's syntax, which Debian's podman lacks. The step's root is not the host's.
const STEP: &str = "RUN --mount=type=bind,target=in <<END
set -e; test -x tool
awk '$2 == 0 { exit 1 }' /proc/self/uid_map
cp in/text page
END";

struct App {
    platform: Platform,
    folder: PathBuf,
}

impl App {
    fn start(options: Options) -> Self {
        let platform = Platform::start(options);
        for (name, value) in [("token", "12345"), ("db", "run-time")] {
            let _set = platform.atoll().run_with(&["secrets", "set", name], value.as_bytes()).expect_code(0);
        }
        Self { folder: platform.manifest("shop", HEAD), platform }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.join(name), text).unwrap();
    }

    fn set_build(&self, build: &str) {
        let service = |name: &str, keys: &str| {
            format!("[service.{name}]\n{keys}\ndrain = '0s'\n[service.{name}.build]\n{build}\n")
        };
        let web = service(
            "web",
            "run = ['serve']\npublic = true\nrelease_command = ['python3', '-c', 'import sys; assert \".venv\" in sys.prefix']\nenv.DB = { secret = 'db' }",
        );
        self.write("atoll.toml", &format!("{HEAD}{web}{}", service("admin", "run = ['serve']")));
    }

    fn run(&self, words: &[&str]) -> CliOutput {
        self.platform.atoll().run_in(&self.folder, words)
    }

    fn get(&self, path: &str) -> String {
        let body = self.platform.curl(&self.platform.edges()[0], "shop", path).run().body;
        String::from_utf8(body).unwrap().trim().to_owned()
    }

    fn builds(&self) -> Vec<Value> {
        let jobs = self.platform.api("/v1/jobs").as_array().cloned().unwrap();
        jobs.into_iter().filter(|job| job["service"] == "atoll-build").collect()
    }
}

#[test]
fn commands_are_built_once_and_run_in_every_region() {
    require!("basics", "venv");
    let app = App::start(Options::regions(&["cdg", "was"]));
    dependencies_are_reused(&app);
    a_failure_names_its_step_and_changes_nothing(&app);
    a_build_is_cancelled_like_a_deploy(&app);
    let builds = app.builds().len();
    let _rolled_back = app.run(&["rollback"]).expect_code(0);
    assert!(app.get("/page").starts_with("one ") && app.builds().len() == builds);
    a_static_site_is_its_folder_of_the_result(&app);
}

#[test]
fn sandboxed_builds_have_their_own_user_and_limits() {
    require!("basics", "venv", "root", "namespaces");
    let app = App::start(Options::regions(&["cdg", "was"]).arguments(&["--sandbox"]));
    dependencies_are_reused(&app);
    app.set_build("command = 'test $(id -u) != 0; cat /proc/self/cgroup; exit 7'");
    let failed = app.run(&["deploy", "-o", "json"]).expect_code(3);
    assert_eq!(failed.json()["cause"]["code"], "build");
    assert!(
        failed.stderr.contains("status 7") && failed.stderr.contains("globex.slice/instances/i-"),
        "{failed:?}"
    );
}

fn dependencies_are_reused(app: &App) {
    let files =
        [("install.sh", INSTALL), ("serve.py", SERVE), ("text", "one"), (".env", "A=b"), ("a.log", "")];
    for (name, text) in files.into_iter().chain([(".gitignore", "*.log")]) {
        app.write(name, text);
    }
    app.set_build(PYTHON);
    assert_eq!(app.run(&["plan", "--exit-code"]).code, 10);
    assert!(app.builds().is_empty(), "a plan starts nothing");
    let deployed = app.run(&["deploy"]).expect_code(0);
    assert!(
        deployed.stderr.contains("==> install: sh -e install.sh") && !deployed.stdout.contains("==>"),
        "{deployed:?}"
    );
    assert_eq!(
        app.get("/page"),
        "one fast 5 none .gitignore .venv atoll.toml install.sh installs serve.py text"
    );
    let _unchanged = app.run(&["deploy"]).expect_code(0);
    let _no_changes = app.run(&["plan", "--exit-code"]).expect_code(0);
    assert_eq!(app.builds().len(), 1, "for two services, two regions and two deploys");
    app.write("text", "two");
    let deployed = app.run(&["deploy"]).expect_code(0);
    assert!(app.get("/page").starts_with("two ") && app.get("/installs") == "1", "{deployed:?}");
    let prefix =
        app.run(&["exec", "shop/web", "--", "python3", "-c", "import sys; print(sys.prefix)"]).expect_code(0);
    assert!(prefix.stdout.trim().ends_with("/files/.venv"), "{prefix:?}");
}

fn a_failure_names_its_step_and_changes_nothing(app: &App) {
    for (build, code, texts) in [
        ("command = 'echo out of cheese; exit 7'", 3, ["the step `command` (", "status 7", "out of cheese"]),
        ("install = 'true'\ninstall_files = ['a.log']", 3, ["`a.log`", "install_files", "ignore files"]),
        ("command = 'true'\nsecrets.A = 'absent'", 2, ["build.secrets", "`absent`", "secrets set"]),
    ] {
        app.set_build(build);
        let failed = app.run(&["deploy"]).expect_code(code);
        assert!(texts.iter().all(|text| failed.stderr.contains(text)), "{failed:?}");
    }
    assert!(app.get("/page").starts_with("two "));
}

fn a_build_is_cancelled_like_a_deploy(app: &App) {
    let mark = app.platform.scratch("mark").join("pid");
    app.set_build(&format!("command = 'echo $$ > {0}.new; mv {0}.new {0}; sleep 1000'", mark.display()));
    let mut deploy = app.platform.atoll().start(&app.folder, &["deploy"]);
    wait_until("the command runs", SOON, || mark.exists());
    let _cancelled = app.run(&["deploy", "--cancel"]).expect_code(0);
    assert_eq!(deploy.wait().unwrap().code(), Some(3));
    let process = Path::new("/proc").join(fs::read_to_string(mark).unwrap().trim()).join("cwd");
    wait_until("the command has ended", SOON, || !process.exists());
}

fn a_static_site_is_its_folder_of_the_result(app: &App) {
    let build = "command = 'mkdir dist node_modules; echo big > node_modules/a; echo made > dist/index.html'";
    let head = HEAD.replace("shop", "site");
    app.write("atoll.toml", &format!("{head}[service.web]\nstatic = 'dist'\npublic = true\nbuild.{build}"));
    let deployed = app.run(&["deploy"]).expect_code(0);
    assert!(deployed.stderr.contains("result: 1 file,"), "{deployed:?}");
    assert_eq!(app.platform.curl(&app.platform.edges()[0], "site", "/").run().body, b"made\n");
    let _no_changes = app.run(&["plan", "--exit-code"]).expect_code(0);
}

/// A build of a site that runs until the test lets it end.
struct HeldBuild {
    marks: PathBuf,
    deploy: Child,
}

impl HeldBuild {
    fn start(app: &App, name: &str) -> Self {
        let marks = app.platform.scratch(name);
        let wait = format!("cd {}; echo $$ >> pids; until test -e go; do sleep 0.1; done", marks.display());
        set_site(app, &format!("({wait}); mkdir dist; echo {name} > dist/index.html"));
        let mut deploy = app.platform.atoll().command();
        deploy.current_dir(&app.folder).arg("deploy").stdout(Stdio::null()).stderr(Stdio::piped());
        let held = Self { deploy: deploy.spawn().unwrap(), marks };
        wait_until("the command runs", SOON, || !held.pids().is_empty());
        held
    }

    /// One for each start of the command.
    fn pids(&self) -> Vec<u32> {
        let text = fs::read_to_string(self.marks.join("pids")).unwrap_or_default();
        text.lines().map(|line| line.parse().unwrap()).collect()
    }

    fn release(&self) {
        fs::write(self.marks.join("go"), "").unwrap();
    }
}

fn set_site(app: &App, command: &str) {
    let head =
        "manifest = 1\napp = 'shop'\nregions.cdg.min = 1\n[service.web]\nstatic = 'dist'\npublic = true";
    app.write("atoll.toml", &format!("{head}\nbuild.command = '{command}'"));
}

#[test]
fn a_build_outlives_its_client_and_its_host_and_ends_at_its_limits() {
    require!("basics");
    let app = App::start(Options::regions(&["cdg"]));
    ctrl_c_detaches(&app);
    a_build_runs_on_while_its_host_restarts(&app);
    a_build_that_is_lost_with_its_machine_fails(&app);
    app.platform.set("cdg1-host", "host.builds", "timeout_ms", "8000");
    app.platform.set("cdg1-host", "host.builds", "disk_bytes", "20000000");
    app.platform.restart("cdg1-host", Signal::TERM);
    for (name, command, key) in
        [("slow", "true", "timeout_ms"), ("big", "head -c 30000000 /dev/zero > big", "disk_bytes")]
    {
        let pid = app.platform.scratch(name).join("pid");
        set_site(&app, &format!("{command}; sleep 1000 & echo $! > {}; wait", pid.display()));
        let failed = app.run(&["deploy"]).expect_code(3);
        assert!(failed.stderr.contains(&format!("host.builds.{key}")), "{failed:?}");
        let pid = fs::read_to_string(pid).unwrap().trim().parse().unwrap();
        wait_until("the build's processes have ended", SOON, || !processes::is_alive(pid));
    }
    assert_eq!(app.get("/"), "restarted");
    set_site(&app, "mkdir dist; echo small > dist/index.html");
    let _has_room_again = app.run(&["deploy"]).expect_code(0);
}

fn ctrl_c_detaches(app: &App) {
    let mut held = HeldBuild::start(app, "detached");
    // The signal must not come before the client follows the job.
    let mut lines = BufReader::new(held.deploy.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("==> command")));
    processes::signal(held.deploy.id(), Signal::INT);
    assert!(lines.any(|line| line.contains("the build continues")));
    assert_eq!(held.deploy.wait().unwrap().code(), Some(130));
    held.release();
    let _picked_up = app.run(&["deploy"]).expect_code(0);
    assert_eq!((app.get("/"), held.pids().len()), ("detached".to_owned(), 1));
}

fn a_build_runs_on_while_its_host_restarts(app: &App) {
    for (name, signal) in [("upgraded", Signal::TERM), ("restarted", Signal::KILL)] {
        let held = HeldBuild::start(app, name);
        app.platform.restart("cdg1-host", signal);
        held.release();
        let pids = held.marks.join("pids");
        let _deployed = CliOutput::from(held.deploy.wait_with_output().unwrap()).expect_code(0);
        assert_eq!((app.get("/"), fs::read_to_string(pids).unwrap().lines().count()), (name.to_owned(), 1));
    }
}

fn a_build_that_is_lost_with_its_machine_fails(app: &App) {
    let held = HeldBuild::start(app, "lost");
    let shell = rustix::process::Pid::from_raw(held.pids()[0].try_into().unwrap());
    processes::signal(app.platform.node("cdg1", "host").pid, Signal::STOP);
    rustix::process::kill_process_group(rustix::process::getpgid(shell).unwrap(), Signal::KILL).unwrap();
    processes::kill(app.platform.node("cdg1", "host").pid);
    let failed = CliOutput::from(held.deploy.wait_with_output().unwrap()).expect_code(3);
    assert!(failed.stderr.contains("its host was restarted meanwhile"), "{failed:?}");
}

const DOCKERFILE: &str = r#"FROM python:3.13-slim AS app
ARG MODE
WORKDIR /app
RUN --mount=type=cache,target=/cache echo run >> /cache/count && wc -l < /cache/count > count
COPY . .
RUN --mount=type=secret,id=TOKEN echo "$(cat text) $MODE $(wc -c < /run/secrets/TOKEN) $(ls -A | xargs)" > page
HEALTHCHECK --interval=1s CMD touch /app/checked
CMD ["python3", "-m", "http.server", "8080"]
FROM app AS broken
RUN echo out of cheese; exit 7
"#;

const DOCKERFILE_BUILD: &str = "args.MODE = 'fast'\nsecrets.TOKEN = 'token'";

fn deploy_image(app: &App, name: &str, keys: &str, build: &str) -> CliOutput {
    let head = format!(
        "manifest = 1\napp = '{name}'\nregions.cdg.min = 1\n[service.web]\npublic = true\nstop_timeout = '200ms'"
    );
    app.write("atoll.toml", &format!("{head}\n{keys}\n[service.web.build]\n{build}"));
    app.run(&["deploy"])
}

/// Starts a platform, and deploys [`DOCKERFILE`] as the app `shop`.
fn deploy_dockerfile(engine: &Engine) -> App {
    let app = App::start(engine.options(&["cdg"]));
    for (name, text) in
        [("Dockerfile", DOCKERFILE), ("Dockerfile.dockerignore", "Dockerfile*\n*.toml\n.*"), ("text", "one")]
    {
        app.write(name, text);
    }
    let mount = "mount = [{ source = 'text', path = '/app/mounted' }]";
    let _output =
        deploy_image(&app, "shop", mount, &format!("{DOCKERFILE_BUILD}\ntarget = 'app'")).expect_code(0);
    app
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn a_dockerfile_is_built_on_a_host() {
    require!("basics", "namespaces", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let app = deploy_dockerfile(&engine);
    assert_eq!(
        [app.get("/page"), app.get("/mounted"), app.get("/checked")],
        ["one fast 5 count text", "one", ""]
    );
    let failed = deploy_image(&app, "shop", "", DOCKERFILE_BUILD).expect_code(3);
    assert!(
        failed.stderr.contains("RUN echo out of cheese; exit 7` exited")
            && failed.stderr.contains("Using cache"),
        "{failed:?}"
    );
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn image_layers_follow_their_sources_and_stay_with_their_app() {
    require!("basics", "namespaces", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let app = deploy_dockerfile(&engine);
    let commands = "image = 'python:3.13-slim'\ncommand = 'echo ${#TOKEN} > page'\nsecrets.TOKEN = 'token'";
    let other = deploy_image(&app, "other", "run = ['python3', '-m', 'http.server', '8080']", commands)
        .expect_code(0);
    assert!(!other.stderr.contains("Using cache"), "apps share no layers: {other:?}");
    assert_eq!(app.platform.curl(&app.platform.edges()[0], "other", "/page").run().body, b"5\n");

    // The second build's last stage comes from the cache.
    for unused in ["one", "two"] {
        let build = format!(
            "image = 'python:3.13-slim'\ncommand = 'mkdir -p out/www; pwd > out/www/page; : {unused}'"
        );
        let head = "manifest = 2\napp = 'site'\n[service.web]\npublic = true\nstatic = 'out/www'";
        app.write("atoll.toml", &format!("{head}\n[service.web.build]\n{build}"));
        let _deployed = app.run(&["deploy"]).expect_code(0);
        assert_eq!(app.platform.curl(&app.platform.edges()[0], "site", "/page").run().body, b"/app\n");
    }

    let server = r#"CMD ["python3", "-m", "http.server", "8080"]"#;
    app.write(
        "Dockerfile",
        &format!("FROM python:3.13-slim\nWORKDIR /app\nCOPY --link --chmod=+x text tool\n{STEP}\n{server}"),
    );
    for text in ["old", "new"] {
        app.write("text", text);
        let _deployed = deploy_image(&app, "shop", "", "context = '.'").expect_code(0);
        assert_eq!(app.get("/page"), text);
    }
}

#[test]
fn a_dockerfile_takes_images_only_from_registries() {
    require!("basics", "namespaces", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let app = App::start(engine.options(&["cdg"]));
    let build = |name: &str, dockerfile: &str| {
        let service = "[service.web]\nbuild = '.'\nrun = ['/none']";
        app.write("atoll.toml", &format!("manifest = 1\napp = '{name}'\nregions.cdg.min = 1\n{service}"));
        app.write("Dockerfile", dockerfile);
        app.run(&["deploy", "--no-wait"])
    };
    let _built = build("payroll", "FROM scratch\nCOPY atoll.toml /marker\n").expect_code(0);
    let mut caches = fs::read_dir(app.platform.data().join("nodes/cdg1-host/builds")).unwrap();
    let layout = caches.next().unwrap().unwrap().path().join("images/work");
    assert!(layout.join("index.json").is_file());
    let image = format!("oci:{}", layout.display());
    for dockerfile in
        [format!("FROM {image}\nLABEL a=b"), format!("FROM scratch\nCOPY --from={image} /marker /")]
    {
        let refused = build("other", &dockerfile).expect_code(3);
        let causes = ["no such file or directory", "no stage or image found"];
        assert!(causes.iter().any(|cause| refused.stderr.contains(cause)), "{refused:?}");
    }
    // Podman creates a store wherever it is told to look for one.
    let store = app.platform.data().join("store");
    let _refused =
        build("other", &format!("FROM containers-storage:[vfs@{}]base", store.display())).expect_code(3);
    assert!(!store.exists());

    // Podman sees the source, so here the policy has to refuse.
    let copy = std::process::Command::new("cp").arg("-r").arg(&layout).arg(app.folder.join("base")).status();
    assert!(copy.unwrap().success());
    let refused = build("other", "FROM oci:source/base\nLABEL a=b").expect_code(3);
    assert!(refused.stderr.contains("rejected by policy"), "{refused:?}");
}
