//! Runs commands as root on a server: by the system's `ssh`, or on this machine.

use super::install::PROGRAMS;
use super::step::last_lines;
use crate::args::MachineArgs;
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out;
use aws_lc_rs::digest;
use data_encoding::HEXLOWER;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// What ssh exits with if it has failed itself.
const SSH_FAILED: i32 = 255;

#[derive(Debug)]
pub(super) struct Shell {
    /// As ssh names the server; `None`: this machine.
    target: Option<String>,
    needs_sudo: bool,
    /// As `uname -sm` says.
    platform: String,
}

/// What a command reads.
pub(super) enum Input<'a> {
    Nothing,
    Text(&'a str),
    File(&'a Path),
}

pub(super) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

impl Shell {
    pub(super) fn open(target: Option<&str>) -> Outcome<Self> {
        let mut shell =
            Self { target: target.map(str::to_owned), needs_sudo: false, platform: String::new() };
        let answer = shell.greeting(&shell.finish("id -u; uname -sm", Input::Nothing, Stdio::piped())?)?;
        // A login script may have written something first.
        let mut lines = answer.lines().rev();
        shell.platform = lines.next().unwrap_or_default().to_owned();
        shell.needs_sudo = lines.next() != Some("0");
        if shell.needs_sudo {
            shell.run("true", Input::Nothing).map_err(|failure| {
                failure.fix("log in as root, or as a user who may use sudo without a password")
            })?;
        }
        Ok(shell)
    }

    /// The output of the first command. Cloud images that forbid root name the right user there.
    fn greeting(&self, ended: &Output) -> Outcome<String> {
        let text = String::from_utf8_lossy(&ended.stdout).into_owned();
        if ended.status.success() {
            return Ok(text);
        }
        let server = out::harmless(self.name());
        let user =
            text.split_once("Please login as the user \"").and_then(|(_, rest)| rest.split('"').next());
        let fix = match user {
            Some(user) => {
                let host = server.rsplit('@').next().unwrap_or_default();
                format!("name the server as {}@{host}; Atoll then uses sudo", out::harmless(user))
            }
            None => format!("make `ssh {server} id` work, and run this command again"),
        };
        Err(Failure::failed(format!("{server} does not run commands ({})", ended.status))
            .details(last_lines(&[&ended.stdout[..], &ended.stderr].concat()))
            .fix(fix))
    }

    /// Refuses a program that the server's loader can't start. Its status would pass for a failure of Atoll's own.
    fn check_program(&self, path: &str) -> Outcome {
        let ended = self.finish(&format!("{} --version", quoted(path)), Input::Nothing, Stdio::piped())?;
        if ended.status.success() {
            return Ok(());
        }
        let system = self.run("getconf GNU_LIBC_VERSION || echo 'no glibc'", Input::Nothing)?;
        let system =
            out::harmless(&format!("{} with {}", self.platform, system.lines().last().unwrap_or_default()));
        Err(Failure::failed(format!(
            "this build does not run on {}; nothing was changed",
            out::harmless(self.name())
        ))
        .details(last_lines(&ended.stderr))
        .fix(format!(
            "the server is {system}: build Atoll on such a system, and name that program with --program"
        )))
    }

    pub(super) fn name(&self) -> &str {
        self.target.as_deref().unwrap_or("this machine")
    }

    fn command(&self, script: &str) -> Command {
        let script = format!(
            "{}sh -c {}",
            if self.needs_sudo { "sudo -n " } else { "" },
            quoted(&format!("PATH=$PATH:/usr/sbin:/sbin; {script}"))
        );
        let mut command = Command::new(if self.target.is_some() { "ssh" } else { "sh" });
        match &self.target {
            // Without keepalives, a lost server would keep the command waiting for hours.
            Some(target) => {
                command.args(["-T", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=10", "--", target])
            }
            None => command.arg("-c"),
        };
        command.arg(script);
        command
    }

    fn finish(&self, script: &str, input: Input<'_>, errors: Stdio) -> Outcome<Output> {
        let mut command = self.command(script);
        command.stdout(Stdio::piped()).stderr(errors).stdin(match input {
            Input::Nothing => Stdio::null(),
            Input::Text(_) => Stdio::piped(),
            Input::File(path) => open(path)?.into(),
        });
        let cannot_run = |error| failure::io("cannot run ssh", &error).fix("install OpenSSH's client");
        let mut child = command.spawn().map_err(cannot_run)?;
        if let (Input::Text(text), Some(mut stdin)) = (input, child.stdin.take()) {
            // Its exit says why it has not read it.
            let _has_ended = stdin.write_all(text.as_bytes());
        }
        let ended = child.wait_with_output().map_err(cannot_run)?;
        if ended.status.code() == Some(SSH_FAILED) && self.target.is_some() {
            return Err(Failure::failed(format!("ssh to {} has failed", out::harmless(self.name())))
                .details(last_lines(&ended.stderr))
                .fix(format!("make `ssh {}` work, and run this command again", out::harmless(self.name()))));
        }
        Ok(ended)
    }

    /// Runs a shell script, and returns what it has written.
    pub(super) fn run(&self, script: &str, input: Input<'_>) -> Outcome<String> {
        let ended = self.finish(script, input, Stdio::piped())?;
        if !ended.status.success() {
            return Err(Failure::failed(format!("a command on {} has failed", out::harmless(self.name())))
                .details(last_lines(&ended.stderr)));
        }
        Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
    }

    /// Copies a file into a folder, and checks the copy.
    pub(super) fn upload(&self, file: &Path, sha256: &str, to: &str) -> Outcome {
        let mebibytes = file.metadata().map_or(0, |found| found.len()) >> 20;
        if mebibytes > 0 {
            out::note(&format!(
                "  copy {} ({mebibytes} MiB) to {}",
                file.display(),
                out::harmless(self.name())
            ));
        }
        let copy =
            self.run(&format!("cat >{0} && chmod 755 {0} && sha256sum {0}", quoted(to)), Input::File(file))?;
        match copy.contains(sha256) {
            true => Ok(()),
            false => Err(Failure::failed(format!(
                "the copy of {} on {} has another checksum",
                file.display(),
                out::harmless(self.name())
            ))),
        }
    }

    /// The address to which ssh connects.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let settings = super::step::output(&["ssh", "-G", "--", self.target.as_deref()?]).ok()?;
        let host = settings.lines().find_map(|line| line.strip_prefix("hostname "))?;
        (host, 22).to_socket_addrs().ok()?.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6)
    }

    /// Runs `atoll ARGUMENTS -o json` on the server, and returns what it prints. `files` are options with a file of
    /// this machine. Its progress and its failure are shown as they come.
    pub(super) fn run_atoll(
        &self,
        program: Option<&Path>,
        arguments: &[String],
        files: &[(&str, &Path)],
        input: Input<'_>,
    ) -> Outcome<String> {
        let program = self.program_for(program)?;
        // Not in /tmp or /run, where programs may not be run.
        let folder = self.run("mktemp -d /var/lib/atoll-setup.XXXXXX", Input::Nothing)?;
        let folder = folder.lines().last().unwrap_or_default();
        let clean_up = format!("rm -rf -- {}", quoted(folder));
        let run = || {
            let mut words = vec![self.place_program(&program, folder)?];
            words.extend(arguments.iter().cloned().chain(["-o".to_owned(), "json".to_owned()]));
            for (option, file) in files {
                let copy = format!("{folder}/{}", option.trim_start_matches('-'));
                self.upload(file, &sha256_of(file)?, &copy)?;
                words.push(format!("{option}={copy}"));
            }
            let command = Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ");
            // After Ctrl-C, only the server can remove the copies of keys.
            let script = format!("trap {} EXIT; {command}", quoted(&clean_up));
            let ended = self.finish(&script, input, Stdio::inherit())?;
            match ended.status.code() {
                Some(0) => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
                Some(1 | 3..=7) => Err(Failure::silent(Exit::Failed)),
                Some(2) => Err(Failure::silent(Exit::Usage)),
                _ => Err(Failure::failed(format!(
                    "atoll does not run on {} ({})",
                    out::harmless(self.name()),
                    ended.status
                ))
                .fix("name one that was built for that system with --program")),
            }
        };
        let result = run();
        let _is_unreachable = self.run(&clean_up, Input::Nothing);
        result
    }

    fn program_for(&self, named: Option<&Path>) -> Outcome<PathBuf> {
        if let Some(program) = named {
            return Ok(program.to_owned());
        }
        if std::env::consts::OS != "linux" || self.platform != format!("Linux {}", std::env::consts::ARCH) {
            return Err(Failure::usage(format!(
                "{} is {}, where this program does not run",
                out::harmless(self.name()),
                out::harmless(&self.platform)
            ))
            .fix("name one that was built for it with --program"));
        }
        std::env::current_exe().map_err(|error| failure::io("cannot find this program", &error))
    }

    /// Returns the program's path on the server. One that is installed already is not copied again.
    fn place_program(&self, program: &Path, folder: &str) -> Outcome<String> {
        let sha256 = sha256_of(program)?;
        if self.run(&format!("sha256sum {} || true", PROGRAMS[0]), Input::Nothing)?.contains(&sha256) {
            return Ok(PROGRAMS[0].to_owned());
        }
        self.upload(program, &sha256, &format!("{folder}/atoll"))?;
        self.check_program(&format!("{folder}/atoll"))?;
        let sidecar = program.with_file_name("atoll-sidecar");
        if sidecar.exists() {
            self.upload(&sidecar, &sha256_of(&sidecar)?, &format!("{folder}/atoll-sidecar"))?;
        }
        Ok(format!("{folder}/atoll"))
    }
}

impl MachineArgs {
    /// The same options, for the command on the server.
    pub(super) fn words(&self) -> Vec<String> {
        let mut words = Vec::from_iter(self.name.iter().map(|name| format!("--name={name}")));
        words.extend(self.public_address.map(|ip| format!("--public-address={ip}")));
        words.extend(self.labels.iter().map(|(name, value)| format!("--label={name}={value}")));
        words.extend(
            [
                (self.dry_run, "--dry-run"),
                (self.overwrite, "--overwrite"),
                (self.no_containers, "--no-containers"),
            ]
            .iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, word)| (*word).to_owned()),
        );
        words
    }
}

fn open(path: &Path) -> Outcome<File> {
    File::open(path).map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))
}

pub(super) fn sha256_of(path: &Path) -> Outcome<String> {
    let (mut file, mut hash, mut buffer) =
        (open(path)?, digest::Context::new(&digest::SHA256), vec![0; 1 << 16]);
    loop {
        match file
            .read(&mut buffer)
            .map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))?
        {
            0 => return Ok(HEXLOWER.encode(hash.finish().as_ref())),
            read => hash.update(&buffer[..read]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cloud_image_that_forbids_root_names_its_user() {
        let forced = r#"echo 'Please login as the user "admin" rather than the user "root".'; exit 142"#;
        let ended = Command::new("sh").args(["-c", forced]).output().unwrap();
        let shell =
            Shell { target: Some("root@192.0.2.1".to_owned()), needs_sudo: false, platform: String::new() };
        assert!(format!("{:?}", shell.greeting(&ended).unwrap_err()).contains("admin@192.0.2.1"));
    }

    #[test]
    fn a_program_that_does_not_start_is_refused_with_the_server_s_system() {
        let shell = Shell { target: None, needs_sudo: false, platform: "Linux aarch64".to_owned() };
        shell.check_program("true").unwrap();
        assert!(
            format!("{:?}", shell.check_program("false").unwrap_err())
                .contains("the server is Linux aarch64 with ")
        );
    }

    #[test]
    fn a_word_stays_a_word_through_both_shells() {
        let shell = Shell { target: None, needs_sudo: false, platform: String::new() };
        let word = "a 'b' \"$HOME\" `id`; \\n\n*";
        assert_eq!(shell.run(&format!("printf %s {}", quoted(word)), Input::Nothing).unwrap(), word);
    }
}
