//! `git push` to control deploys, with git itself as the client.

use atoll_testkit::{Options, Platform, require};
use rustix::process::Signal;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const MANIFEST: &str = r#"manifest = 1
app = "pushed"

[regions]
cdg = { min = 1 }

[service.web]
run    = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "."]
files  = ["./"]
public = true
drain  = "1s"
"#;

pub(crate) struct Repository<'a> {
    pub(super) platform: &'a Platform,
    pub(crate) folder: PathBuf,
}

impl Repository<'_> {
    /// Runs git as somebody who has set nothing. Returns whether it succeeded, and what it said.
    pub(super) fn git(&self, words: &[&str]) -> (bool, String) {
        let mut git = Command::new("git");
        let own = self.platform.atoll().command();
        git.args(words).current_dir(&self.folder).env_clear().env("PATH", std::env::var("PATH").unwrap());
        git.envs(own.get_envs().filter_map(|(name, value)| Some((name, value?))));
        git.env("HOME", &self.folder).env("GIT_CONFIG_NOSYSTEM", "1").env("GIT_TERMINAL_PROMPT", "0");
        for who in ["GIT_AUTHOR", "GIT_COMMITTER"] {
            git.env(format!("{who}_NAME"), "A").env(format!("{who}_EMAIL"), "a@example.com");
        }
        let output = git.output().unwrap();
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(said).unwrap())
    }

    pub(super) fn commit(&self) {
        for words in [&["add", "--all"][..], &["commit", "--quiet", "--message", "Change"]] {
            let (done, said) = self.git(words);
            assert!(done, "{said}");
        }
    }

    /// Commits and pushes what must be refused.
    fn refused(&self, because: &str) {
        self.commit();
        let (done, said) = self.git(&["push", "atoll", "main"]);
        assert!(!done && said.contains(because), "{said}");
    }
}

pub(crate) fn allow_pushes(platform: &Platform) {
    let config = platform.data().join("nodes/cdg1-control.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replacen("\ngit = false\n", "\ngit = true\ngit_servers = ['127.0.0.1']\n", 1))
        .unwrap();
    platform.restart("cdg1-control", Signal::TERM);
}

#[test]
fn a_push_deploys_and_shows_how_it_went() {
    require!("basics", "busybox");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let edge = platform.edges().remove(0);
    let folder = platform.manifest("pushed", MANIFEST);
    fs::write(folder.join("page"), "one").unwrap();
    let here = Repository { platform: &platform, folder: folder.clone() };
    let (made, said) = here.git(&["init", "--quiet", "--initial-branch=main"]);
    assert!(made, "{said}");
    here.commit();
    let mut remote = platform.atoll().command();
    let added = remote.arg("remote").current_dir(&folder).output().unwrap();
    assert!(added.status.success(), "{added:?}");
    let (pushed, said) = here.git(&["push", "atoll", "main"]);
    assert!(!pushed && said.contains("control.git"), "{said}");

    allow_pushes(&platform);

    let (pushed, said) = here.git(&["push", "atoll", "main"]);
    assert!(pushed && said.contains("remote: pushed is deployed"), "{said}");
    let page = |app: &str| platform.curl(&edge, app, "/page").run().text();
    assert_eq!(page("pushed"), "one");
    fs::write(folder.join("page"), "two").unwrap();
    here.commit();
    let (pushed, said) = here.git(&["push", "atoll", "main:feature/Cart"]);
    assert!(pushed, "{said}");
    assert_eq!((page("pushed-feature-cart"), page("pushed")), ("two".to_owned(), "one".to_owned()));
    let (pushed, said) = here.git(&["push", "atoll", "main"]);
    assert!(pushed, "{said}");
    assert_eq!(page("pushed"), "two");

    // Control's own files are no part of an app.
    std::os::unix::fs::symlink(platform.data().join("dev.json"), folder.join("leak")).unwrap();
    here.refused("`leak` leads out of the repository");
    fs::remove_file(folder.join("leak")).unwrap();
    let page = "[[host]]\n[[host.route]]\nmatch = { path = \"/x\" }\nrespond = { status = 200, file = \"../../../../../etc/passwd\" }\n";
    fs::write(folder.join("atoll.toml"), format!("{MANIFEST}{page}")).unwrap();
    here.refused("leads out of the repository");
    fs::write(folder.join("atoll.toml"), MANIFEST.replace("pushed", "other")).unwrap();
    here.refused("of the app other");
    fs::write(folder.join("atoll.toml"), MANIFEST.replace("./\"", "absent\"")).unwrap();
    here.refused("matches nothing");
    fs::write(folder.join("atoll.toml"), MANIFEST).unwrap();
    here.commit();

    let url = format!("{}/git/pushed", platform.dev_json()["api"].as_str().unwrap());
    let stranger = url.replace("://", "://x:atoll_default_wrong@");
    let (pushed, said) = here.git(&["-c", "credential.helper=", "push", &stranger, "main"]);
    assert!(!pushed && said.contains("Authentication failed"), "{said}");
    let (fetched, said) = here.git(&["fetch", "atoll"]);
    assert!(!fetched && said.contains("only takes pushes"), "{said}");
}

#[test]
fn a_push_is_built_on_a_host() {
    require!("basics", "busybox");
    let platform = Platform::start(Options::regions(&["cdg"]));
    allow_pushes(&platform);
    let manifest = |build: &str| MANIFEST.replace(r#"files  = ["./"]"#, &format!("build = {{ {build} }}"));
    let folder = platform.manifest("pushed", &manifest(r#"command = "tr a-z A-Z < text > page""#));
    fs::write(folder.join("text"), "built").unwrap();
    let here = Repository { platform: &platform, folder: folder.clone() };
    assert!(here.git(&["init", "--quiet", "--initial-branch=main"]).0);
    here.commit();
    let _added = platform.atoll().run_in(&folder, &["remote"]).expect_code(0);
    let (done, said) = here.git(&["push", "atoll", "main"]);
    assert!(done && said.contains("==> command: tr"), "{said}");
    assert_eq!(platform.curl(&platform.edges()[0], "pushed", "/page").run().body, b"BUILT");
    for (build, because) in [
        (r#"command = "exit 4""#, "exited with status 4"),
        (r#"command = "true", context = "..""#, "leads out of the repository"),
        (r#"dockerfile = "/no/such/file""#, "leads out of the repository"),
    ] {
        fs::write(folder.join("atoll.toml"), manifest(build)).unwrap();
        here.refused(because);
    }
}
