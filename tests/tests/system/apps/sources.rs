//! Control deploys apps from their repositories. The servers are git's own, behind HTTP and behind OpenSSH.

use super::pushes::{Repository, allow_pushes};
use atoll_testkit::{CliOutput, Curl, Options, Platform, processes, require, wait_until};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);
const PROCFILE: &str = "web: python3 -m http.server $PORT";
/// Prints its port, and serves the repositories in its folder. With arguments, it starts these for each connection instead.
const SERVER: &str = r#"
import http.server, os, socketserver, subprocess, sys
class Git(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        path, _, query = self.path.partition("?")
        env = dict(os.environ, GIT_PROJECT_ROOT=".", GIT_HTTP_EXPORT_ALL="1", PATH_INFO=path, QUERY_STRING=query,
                   REQUEST_METHOD=self.command, CONTENT_TYPE=self.headers.get("content-type", ""))
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        output = subprocess.run(["git", "http-backend"], env=env, input=body, capture_output=True).stdout
        status = output[len("Status: "):].splitlines()[0] if output.startswith(b"Status: ") else b"200 OK"
        if "moved" in path: status = b"302 Found\r\nLocation: /shop/info/refs?" + query.encode()
        self.wfile.write(b"HTTP/1.0 " + status + b"\r\n" + output)
    do_POST = do_GET
    def log_message(self, *_): pass
class Inetd(socketserver.BaseRequestHandler):
    def handle(self): subprocess.run(sys.argv[1:], stdin=self.request, stdout=self.request)
server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Inetd if sys.argv[1:] else Git)
print(server.server_address[1], flush=True)
server.serve_forever()
"#;

pub(crate) struct GitServer {
    process: Child,
    pub(crate) port: u16,
}

impl GitServer {
    pub(crate) fn start(folder: &Path, inetd_command: &[&str]) -> Self {
        let mut command = Command::new("python3");
        command.args(["-c", SERVER]).args(inetd_command).current_dir(folder).stdout(Stdio::piped());
        let (mut process, mut line) = (command.spawn().unwrap(), String::new());
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        Self { process, port: line.trim().parse().unwrap() }
    }
}

impl Drop for GitServer {
    fn drop(&mut self) {
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}

/// A repository `shop` without a manifest.
pub(crate) fn repository(platform: &Platform) -> Repository<'_> {
    let repository = Repository { platform, folder: platform.scratch("shop") };
    assert!(repository.git(&["init", "--quiet", "--initial-branch=trunk"]).0);
    commit(&repository, &[("Procfile", PROCFILE), ("page", "one")]);
    repository
}

fn commit(repository: &Repository<'_>, files: &[(&str, &str)]) {
    files.iter().for_each(|(name, text)| fs::write(repository.folder.join(name), text).unwrap());
    repository.commit();
}

fn source(platform: &Platform, arguments: &[&str]) -> CliOutput {
    platform.atoll().run(&[&["source"], arguments, &["--app", "shop"]].concat())
}

fn fails(platform: &Platform, message: &str) {
    let output = source(platform, &["deploy"]);
    assert!(output.code == 1 && output.stderr.contains(message), "{output:?}");
}

fn page(platform: &Platform) -> String {
    platform.curl(&platform.edges()[0], "shop", "/page").run().text()
}

fn deliver(platform: &Platform, secret: &str) -> u16 {
    let url = format!("{}/hooks/globex/shop", platform.dev_json()["api"].as_str().unwrap());
    Curl::new(url).method("POST").header(&format!("x-gitlab-token: {secret}")).run().status
}

fn wait_until_idle(platform: &Platform) -> Value {
    let view = || source(platform, &["-o", "json"]);
    wait_until("no sync is left", PATIENCE, || {
        let output = view();
        output.code == 0 && output.json()["is_queued"] == false && output.json()["sync"]["ended_ms"].is_u64()
    });
    view().json()
}

#[test]
fn a_repository_is_detected_and_each_push_is_deployed() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let repository = repository(&platform);
    let server = GitServer::start(repository.folder.parent().unwrap(), &[]);
    let url = format!("http://127.0.0.1:{}/shop", server.port);
    assert!(source(&platform, &["set", &url]).stderr.contains("control.git"));
    allow_pushes(&platform);
    for (url, branch, message) in [
        (url.replace("http://127.0.0.1", "https://localhost"), "trunk", "localhost is not on the internet"),
        (url.replace("shop", "moved"), "trunk", "the server redirects"),
        (url.clone(), "main", "has no `refs/heads/main`"),
    ] {
        let _set = source(&platform, &["set", &url, "--branch", branch]).expect_code(0);
        fails(&platform, message);
    }
    assert_eq!(source(&platform, &["set", &url, "-o", "json"]).json()["spec"]["branch"], "main", "it stays");
    assert!(platform.atoll().run(&["apps"]).stderr.contains("shop is not deployed"));

    let view = source(&platform, &["set", "--branch", "", "-o", "json"]).expect_code(0).json();
    let secret = view["webhook_secret"].as_str().unwrap();
    let _deployed = source(&platform, &["deploy"]).expect_code(0);
    assert_eq!(page(&platform), "one");

    // An accepted webhook outlasts control.
    commit(&repository, &[("page", "two")]);
    assert_eq!((deliver(&platform, "wrong"), deliver(&platform, secret)), (401, 202));
    processes::kill(platform.node("cdg1", "control").pid);
    let view = wait_until_idle(&platform);
    assert_eq!((page(&platform).as_str(), &view["sync"]["has_succeeded"]), ("two", &true.into()), "{view}");
    // A server that fails for a moment delays a webhook's deploy.
    let hidden = repository.folder.with_extension("away");
    commit(&repository, &[("page", "late")]);
    fs::rename(&repository.folder, &hidden).unwrap();
    assert_eq!(deliver(&platform, secret), 202);
    wait_until("it has failed", PATIENCE, || source(&platform, &[]).stdout.contains("trying again"));
    fs::rename(&hidden, &repository.folder).unwrap();
    let view = wait_until_idle(&platform);
    assert_eq!(page(&platform), "late");
    let _rolled_back = platform.atoll().run(&["rollback", "shop"]).expect_code(0);
    assert_eq!(deliver(&platform, secret), 202);
    assert_eq!((&wait_until_idle(&platform)["sync"], page(&platform).as_str()), (&view["sync"], "two"));

    // A manifest that the repository has lost again is not replaced by a guess.
    let manifest = "manifest = 2\napp = 'shop'\nregions.cdg.min = 1\n[service.web]\nfiles = ['page']\npublic = true\n\
                    run = ['python3', '-m', 'http.server', '$PORT']\nenv.PASSWORD = 'needed'";
    commit(&repository, &[("atoll.toml", manifest)]);
    let _deployed = source(&platform, &["deploy"]).expect_code(0);
    fs::remove_file(repository.folder.join("atoll.toml")).unwrap();
    repository.commit();
    fails(&platform, "would replace all settings of `web`");
    for command in ["status", "events"] {
        let output = platform.atoll().run(&[command, "shop"]);
        assert!(
            (output.stdout + &output.stderr).contains("source has failed: nothing was deployed"),
            "{command}"
        );
    }
    let _deployed = source(&platform, &["deploy", "--overwrite"]).expect_code(0);

    let database =
        "python3 -c \"import sqlite3; sqlite3.connect('notes.db').execute('create table notes (n)')\"";
    let _written = platform.atoll().run(&["exec", "shop/web", "--", "sh", "-c", database]).expect_code(0);
    wait_until("it is found", PATIENCE, || {
        platform.atoll().run(&["status", "shop"]).stderr.contains("notes.db")
    });
    commit(&repository, &[("page", "three")]);
    fails(&platform, "the SQLite database `notes.db` outside a volume");
    assert!(
        platform
            .atoll()
            .run(&["env", "set", "A=b", "--app", "shop"])
            .stderr
            .contains("`--leave-data` goes on")
    );
    let _deployed = source(&platform, &["deploy", "--leave-data"]).expect_code(0);
    assert_eq!(page(&platform), "three");
    std::os::unix::fs::symlink(platform.data().join("dev.json"), repository.folder.join("leak")).unwrap();
    repository.commit();
    fails(&platform, "`leak` leads out of the repository");

    let _deleted = platform.atoll().run(&["delete", "shop", "--yes"]).expect_code(0);
    assert_eq!(deliver(&platform, secret), 401);
}

#[test]
fn a_private_repository_needs_the_deploy_key_and_keeps_its_host_key() {
    require!("basics", "root", "namespaces", "sshd", "ssh-keygen");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (repository, folder) = (repository(&platform), platform.scratch("sshd"));
    let new_host_key = || {
        let script = "rm -f key key.pub; ssh-keygen -q -t ed25519 -N '' -f key";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&folder).status().unwrap().success());
    };
    new_host_key();
    // sshd needs a folder in /run and a user of its own.
    let sshd = "mount -t tmpfs none /run; mkdir /run/sshd; \
                printf 'root:x:0:0::/:/bin/sh\\nsshd:x:99:99::/:/bin/false\\n' >/run/passwd; mount --bind /run/passwd /etc/passwd; \
                echo 'root:*:::::::' >/run/shadow; mount --bind /run/shadow /etc/shadow; \
                exec $(command -v sshd) -i -f /dev/null -h $PWD/key -o AuthorizedKeysFile=$PWD/authorized -o StrictModes=no \
                -o SetEnv=PATH=$PATH";
    let server = GitServer::start(&folder, &["unshare", "--mount", "sh", "-ec", sshd]);
    allow_pushes(&platform);
    let url = format!("ssh://root@127.0.0.1:{}{}", server.port, repository.folder.display());
    let view = source(&platform, &["set", &url, "-o", "json"]).expect_code(0).json();
    fails(&platform, "add the source's deploy key");
    fs::write(folder.join("authorized"), view["deploy_key"].as_str().unwrap()).unwrap();
    let _deployed = source(&platform, &["deploy"]).expect_code(0);
    assert_eq!(page(&platform), "one");
    new_host_key();
    fails(&platform, "host key has changed");
    let _set = source(&platform, &["set", &url]).expect_code(0);
    let _deployed = source(&platform, &["deploy"]).expect_code(0);
}

#[test]
fn a_database_keeps_its_data_through_pushes() {
    require!("basics", "root", "namespaces", "conda-forge");
    let options = Options::regions(&["cdg"]).arguments(&["--engine", "unix:///nonexistent/podman.sock"]);
    let platform = Platform::start(options);
    let repository = repository(&platform);
    let server = GitServer::start(repository.folder.parent().unwrap(), &[]);
    allow_pushes(&platform);
    let url = format!("http://127.0.0.1:{}/shop", server.port);
    let redis =
        |command: &str| platform.atoll().run_with(&["connect", "shop/cache"], command.as_bytes()).stdout;
    let _set = source(&platform, &["set", &url, "--database", "redis"]).expect_code(0);
    let pasted = r#"{"dotenv": "REDIS_URL=redis://localhost", "deploy": false}"#;
    let request =
        Curl::new(format!("{}/v1/apps/shop/variables", platform.dev_json()["api"].as_str().unwrap()));
    let request = request.method("PATCH").header(&format!("authorization: Bearer {}", platform.token()));
    let refused = request.header("content-type: application/json").arguments(["--data", pasted]).run();
    assert!(refused.status == 422 && refused.text().contains("would hide the app's own"), "{refused:?}");
    let _deployed = source(&platform, &["deploy"]).expect_code(0);
    assert_eq!(redis("set kept yes\n").trim(), "OK");
    // Not even a new source, which knows nothing of it, takes the database away.
    let _removed = source(&platform, &["remove"]).expect_code(0);
    let _set = source(&platform, &["set", &url]).expect_code(0);
    commit(&repository, &[("page", "two")]);
    let _deployed = source(&platform, &["deploy"]).expect_code(0);
    assert_eq!((page(&platform).as_str(), redis("get kept\n").trim()), ("two", "yes"));
    assert_eq!(platform.api("/v1/apps/shop")["spec"]["cache"]["number"], 1, "it was not restarted");
}
