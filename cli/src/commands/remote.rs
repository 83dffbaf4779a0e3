//! `atoll remote` and `atoll credential`: let `git push` deploy.

use super::{api, app_or_here, chosen};
use crate::args::{Global, RemoteArgs};
use crate::contexts::SelectedContext;
use crate::failure::{self, Failure, Outcome};
use crate::out;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Adds the platform as a remote of the repository here, and tells git how to sign in.
pub(super) fn run(args: RemoteArgs, global: &Global) -> Outcome {
    let app = app_or_here(args.app)?;
    let address = api(global)?.address();
    let url = format!("{address}/git/{}", out::harmless(&app));
    let SelectedContext { name, context } = chosen(global)?;
    let is_known = git(&["remote", "get-url", &args.name]).is_ok();
    git(&["remote", if is_known { "set-url" } else { "add" }, &args.name, &url])?;
    let program = std::env::current_exe().map_err(|error| failure::io("cannot find this program", &error))?;
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    // Without a context, the environment names the platform, then too.
    let which = if name == "ATOLL_API" { String::new() } else { format!(" --context {}", quoted(&name)) };
    let helper = format!("!{}{which} credential", quoted(&program.display().to_string()));
    // An empty one first: others, such as a keychain, need not ask for this.
    git(&["config", "--replace-all", &format!("credential.{address}.helper"), ""])?;
    git(&["config", "--add", &format!("credential.{address}.helper"), &helper])?;
    if let Some(ca) = context.ca {
        let file = ca_file(&name)?;
        atoll_os::files::write_atomic(&file, ca.as_bytes(), 0o600)
            .map_err(|error| failure::io(format!("cannot write {}", file.display()), &error))?;
        git(&["config", &format!("http.{address}/.sslCAInfo"), &file.display().to_string()])?;
    }
    out::note(&format!(
        "`git push {0} main` deploys {1}; other branches deploy a preview",
        args.name,
        out::harmless(&app)
    ));
    Ok(())
}

/// Where git finds the platform's CA.
fn ca_file(context: &str) -> Outcome<PathBuf> {
    let folder = crate::contexts::ContextsFile::of_user()?.folder().join("ca");
    atoll_os::files::private_dir(&folder)
        .map_err(|error| failure::io(format!("cannot create {}", folder.display()), &error))?;
    Ok(folder.join(format!("{context}.pem")))
}

fn git(words: &[&str]) -> Outcome {
    let done = Command::new("git").args(words).stdout(Stdio::null()).stderr(Stdio::piped()).output();
    let done = done.map_err(|error| failure::io("cannot run git", &error))?;
    match done.status.success() {
        true => Ok(()),
        false => Err(Failure::failed(out::harmless(String::from_utf8_lossy(&done.stderr).trim()))
            .fix("run this in a git repository")),
    }
}

/// Answers git's question for a password (gitcredentials(7)). It has nothing to store or to erase.
pub(super) async fn credential(operation: &str, global: &Global) -> Outcome {
    let mut asked = String::new();
    std::io::stdin()
        .read_to_string(&mut asked)
        .map_err(|error| failure::io("cannot read the question", &error))?;
    if operation == "get" {
        let token = match chosen(global)?.context.token {
            None => api(global)?.new_session_token().await?,
            token => token,
        };
        let token =
            token.ok_or_else(|| Failure::failed("the context has no token").fix("run `atoll login`"))?;
        out::data(&format!("username=atoll\npassword={token}"));
    }
    Ok(())
}
