//! A Procfile's commands, in place of those that a provider would choose.

use crate::folder::Folder;
use crate::program::Program;
use crate::project::Service;
use crate::{PROGRAMS_MAX, port, service_name};
use atoll_import::{Command, command_of_line, procfile_process};

/// The programs that tell a command's language, where a repository has several.
const NODE_PROGRAMS: &[&str] = &["node", "npm", "npx", "yarn", "pnpm"];

#[derive(Debug, Default)]
pub(crate) struct Procfile {
    /// `web` comes first.
    processes: Vec<(String, Command)>,
    release: Option<Command>,
    /// The numbers of the lines that are not used.
    unread: Vec<usize>,
    /// Whether `web` only starts the development server of Flask or Django.
    has_development_server: bool,
}

impl Procfile {
    /// Empty if the folder has none.
    pub(crate) fn read(folder: &Folder<'_>) -> Self {
        let mut procfile = Self::default();
        let text = folder.read("Procfile").unwrap_or_default();
        let lines = text.lines().map(str::trim).enumerate();
        for (at, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let process = procfile_process(line).and_then(|(name, line)| Some((service_name(name)?, line)));
            let has_room = procfile.processes.len() < PROGRAMS_MAX;
            match process {
                Some((name, line)) if name == "release" => procfile.release = Some(command_of_line(line)),
                // Scalingo and Dokku run these once for each deploy.
                Some((name, line)) if ["predeploy", "postdeploy"].contains(&name.as_str()) => {
                    match procfile.release.is_some() || text.contains("release:") {
                        true => procfile.unread.push(at + 1),
                        false => procfile.release = Some(command_of_line(line)),
                    }
                }
                Some((name, line))
                    if has_room && procfile.processes.iter().all(|(other, _)| *other != name) =>
                {
                    procfile.processes.push((name, command_of_line(line)));
                }
                _ => procfile.unread.push(at + 1),
            }
        }
        procfile.processes.sort_by_key(|(name, _)| name != "web");
        let web = procfile.processes.first().filter(|(name, _)| name == "web");
        procfile.has_development_server = web.is_some_and(|(_, web)| is_development_server(&web.run, folder));
        procfile
    }

    pub(crate) const fn has_processes(&self) -> bool {
        !self.processes.is_empty()
    }

    pub(crate) fn runs_language_of(&self, program: &Program) -> bool {
        let first = self.processes.first().and_then(|(_, command)| command.run.first());
        first.is_some_and(|first| NODE_PROGRAMS.contains(&first.as_str()))
            && program.runtime.as_ref().is_some_and(|runtime| runtime.name == "node")
    }

    /// The program, with the first process's command.
    pub(crate) fn applied_to(&self, mut program: Program) -> Program {
        let Some((name, command)) = self.processes.first() else { return program };
        if self.has_development_server && program.run.first().is_some_and(|server| server == "gunicorn") {
            program = program.note("note: gunicorn replaces the development server in the Procfile, whose debugger would be public");
        // Only Heroku has these servers.
        } else if !command.run.iter().any(|word| word.contains("heroku-php-")) {
            program.port = port::of_command(&command.run).or(program.port);
            program.run.clone_from(&command.run);
            program.site = None;
            program.what += ", with the commands from Procfile";
        }
        program.env.extend(command.env.iter().cloned());
        program.is_worker = name != "web";
        if let Some(release) = &self.release {
            program.release_command.clone_from(&release.run);
            program.env.extend(release.env.iter().cloned());
        }
        let unread = self.unread.iter();
        program.notes.extend(unread.map(|line| {
            format!("warning: Procfile:{line}: not used: expected `NAME: COMMAND` with a new name")
        }));
        program
    }

    /// A service for each process. `main` is the result of [`Self::applied_to`], or an image.
    pub(crate) fn services(&self, main: Program) -> Vec<Service> {
        let name = self.processes.first().map_or("web", |(name, _)| name).to_owned();
        let other = |(name, command): &(String, Command)| {
            let mut program = Program {
                what: format!("the process `{name}`"),
                run: command.run.clone(),
                notes: Vec::new(),
                is_worker: true,
                ..main.clone().without_data()
            };
            program.env.extend(command.env.iter().cloned());
            Service { name: name.clone(), public: false, program }
        };
        let others: Vec<Service> = self.processes.iter().skip(1).map(other).collect();
        let mut main = Program { is_worker: name != "web", ..main };
        if main.run.is_empty() && main.is_worker {
            main.run = self.processes.iter().take(1).flat_map(|(_, command)| command.run.clone()).collect();
        }
        [Service { name, public: !main.is_worker, program: main }].into_iter().chain(others).collect()
    }
}

fn is_development_server(run: &[String], folder: &Folder<'_>) -> bool {
    match Vec::from_iter(run.iter().map(String::as_str))[..] {
        ["flask", "run", ..] | ["python" | "python3", _, "runserver", ..] => true,
        ["python" | "python3", file] => folder.read(file).is_some_and(|code| code.contains("app.run(")),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        let flask = ("requirements.txt", "Flask\ngunicorn");
        check(&[
            (
                &[flask, ("Procfile", "web: gunicorn -b :$PORT a:b\r\n")],
                &[r#"["gunicorn", "-b", ":$PORT", "a:b"]"#, "pip install"],
            ),
            (&[flask, ("Procfile", "web: uvicorn a:b")], &["port = 8000", "requirements.txt uvicorn"]),
            (
                &[flask, ("Procfile", "work: rq worker\nrelease: ./up\nweb: a && b $PORT")],
                &[
                    "b $$PORT\"]\nrelease_command = [\"./up\"]\npublic = true",
                    "[service.work]\nrun = [\"rq\", \"worker\"]\nport = false",
                    "[service.work.build]",
                ],
            ),
            (
                &[
                    flask,
                    ("app.py", "app = Flask('a')\nif is_main:\n    app.run(debug=True)"),
                    ("Procfile", "web: python app.py"),
                ],
                &[r#"["gunicorn", "app:app""#, "replaces the development server"],
            ),
            (&[("Procfile", "web: a\npostdeploy: ./up")], &["release_command = [\"./up\"]", "!postdeploy"]),
            (&[("Procfile", "bot: ./bot")], &["[service.bot]", "port = false", "files = ", "!public"]),
            (&[flask, ("app.py", ""), ("package.json", "{}"), ("Procfile", "web: node a.js")], &["!pip"]),
            (&[("Procfile", "web: a\nweb: b\nnonsense")], &["Procfile:2: not used", "Procfile:3: not used"]),
        ]);
    }
}
