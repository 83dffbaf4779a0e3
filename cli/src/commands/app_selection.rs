//! Decides which app a command is about: by its argument, by `--app`, or by the folder.

use super::deploy::parse_manifest;
use super::support::{checked_app, qualified, same_app};
use crate::args::{
    ApiTokensCommand, BackupsCommand, CacheCommand, CiCommand, Command, DomainsCommand, Global, JobsCommand,
    ListedCommand, PolicyCommand, ReleaseCommand, RoutesCommand, TokensCommand, VolumesCommand,
};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Paint};
use std::path::Path;

/// Where a command takes its app.
enum AppArgument<'c> {
    /// The command decides what holds without one.
    App(&'c mut Option<String>),
    /// `APP[/SERVICE]`.
    AppOrService(&'c mut Option<String>),
    /// Without one, the folder's app; outside such a folder, all apps.
    View(&'c mut Option<String>),
    /// As `View` on a terminal. Scripts get all apps, wherever they run.
    List(&'c mut Option<String>),
    /// The app is the one in this file.
    Manifest(&'c Path),
    /// The command reads `--app` itself.
    Flag,
    None,
}

/// Puts the app into the command's arguments. Refuses `--app` and `--all-apps` where they would have no effect.
pub(super) fn apply(
    command: &mut Command,
    global: &Global,
    is_interactive: bool,
    of_folder: impl FnOnce() -> Option<String>,
) -> Outcome {
    let flag = global.app.as_deref();
    let argument = argument_of(command)?;
    if global.all_apps {
        return match (argument, flag) {
            (AppArgument::View(None) | AppArgument::List(None), None) => Ok(()),
            _ => Err(Failure::usage("--all-apps is for lists and views for which no app is named")
                .fix("leave out --all-apps")),
        };
    }
    match (argument, flag) {
        (AppArgument::View(app @ None), None) => *app = of_folder(),
        (AppArgument::List(app @ None), None) if is_interactive => {
            *app = of_folder();
            if let Some(app) = app {
                out::note(&out::for_stderr(
                    Paint::Dim,
                    &format!("app {app}, from ./atoll.toml; -A shows all apps"),
                ));
            }
        }
        (_, None) | (AppArgument::Flag, _) => {}
        (AppArgument::App(app) | AppArgument::View(app) | AppArgument::List(app), Some(flag)) => {
            merge(app, Some(checked_app(flag)?))?
        }
        (AppArgument::AppOrService(of), Some(flag)) => {
            *of = Some(match of.as_deref().filter(|of| *of != flag) {
                Some(service) => qualified(flag, service)?,
                None => checked_app(flag)?,
            });
        }
        (AppArgument::Manifest(file), Some(flag)) => same_app(parse_manifest(file)?.app.as_str(), flag)?,
        (AppArgument::None, Some(_)) => {
            return Err(Failure::usage("this command is not about one app").fix("leave out --app"));
        }
    }
    Ok(())
}

fn argument_of(command: &mut Command) -> Outcome<AppArgument<'_>> {
    use AppArgument::{App, AppOrService, Flag, List, Manifest, View};
    fold_list_verb(command)?;
    Ok(match command {
        Command::Status(args) => View(&mut args.app),
        Command::Jobs(args) if args.command.is_none() => View(&mut args.app),
        Command::Explain(args) if args.subject.is_none() => View(&mut args.app),
        Command::Release(ReleaseCommand::Status { app }) => View(app),

        Command::Services(args)
        | Command::Instances(args)
        | Command::Revisions(args)
        | Command::Certs(args) => List(&mut args.app),
        Command::Top(args) => List(&mut args.app),
        Command::Graph(args) => List(&mut args.app),
        Command::Cache(CacheCommand::Stats(args)) => List(&mut args.app),
        Command::Volumes(args) => match &mut args.command {
            None if !args.all_orgs => List(&mut args.app),
            Some(VolumesCommand::Add(args)) => Manifest(&args.file),
            Some(VolumesCommand::Retained { app }) => App(app),
            Some(VolumesCommand::Download { .. }) => Flag,
            _ => AppArgument::None,
        },
        Command::Domains(args) => match &mut args.command {
            None => List(&mut args.app),
            Some(DomainsCommand::Add(args)) => App(&mut args.app),
            Some(_) => AppArgument::None,
        },
        Command::Routes(args) => match &args.command {
            Some(RoutesCommand::Test(test)) => Manifest(&test.file),
            _ => List(&mut args.app),
        },
        Command::Backups(args) => match args.command {
            None => List(&mut args.app),
            Some(BackupsCommand::Create { .. } | BackupsCommand::Verify { .. }) => Flag,
            Some(_) => AppArgument::None,
        },

        Command::Launch(args) => App(&mut args.init.app),
        Command::Init(args) => App(&mut args.app),
        Command::Delete(args) => App(&mut args.app),
        Command::Open(args) => App(&mut args.app),
        Command::Dashboard(args) => App(&mut args.app),
        Command::Remote(args) => App(&mut args.app),
        Command::Endpoints(args) => App(&mut args.app),
        Command::Protection(args) => App(&mut args.app),
        Command::Policy(PolicyCommand::Suggest(args)) => App(&mut args.app),
        Command::Usage(args) if !args.all_orgs => App(&mut args.app),

        Command::Deploy(args) => AppOrService(&mut args.of),
        Command::Rollback(args) => AppOrService(&mut args.of),
        Command::Restart(args) => AppOrService(&mut args.of),
        Command::Events(args) => AppOrService(&mut args.past.of),
        Command::History(args) => AppOrService(&mut args.past.of),
        Command::Logs(args) => AppOrService(&mut args.of),
        Command::Release(
            ReleaseCommand::Pause(args)
            | ReleaseCommand::Resume(args)
            | ReleaseCommand::Promote(args)
            | ReleaseCommand::Abort(args),
        ) => AppOrService(&mut args.of),

        Command::Convert(args) => Manifest(&args.file),
        Command::Add(args) => Manifest(&args.file),
        Command::Doctor(args) if !args.dev => Flag,
        Command::Exec(_)
        | Command::Run(_)
        | Command::Forward(_)
        | Command::Connect(_)
        | Command::Db(_)
        | Command::Scale(_) => Flag,
        Command::Plan(_)
        | Command::Import(_)
        | Command::Env(_)
        | Command::Source(_)
        | Command::Secrets(_)
        | Command::Audit(_)
        | Command::Explain(_) => Flag,
        Command::Cache(CacheCommand::Purge(_)) | Command::Ci(CiCommand::Trust(_)) | Command::Mcp { .. } => {
            Flag
        }
        Command::Tokens(TokensCommand::Api(ApiTokensCommand::Create(_))) => Flag,
        _ => AppArgument::None,
    })
}

/// Turns `NOUN list APP` into `NOUN APP`.
fn fold_list_verb(command: &mut Command) -> Outcome {
    macro_rules! fold {
        ($args:ident, $verbs:ident) => {
            if let Some($verbs::List { app }) = &mut $args.command {
                merge(&mut $args.app, app.take())?;
                $args.command = None;
            } else if let (Some(_), Some(app)) = (&$args.command, &$args.app) {
                let what = format!("`{}` is not expected before the verb", out::harmless(app));
                return Err(Failure::usage(what).fix("leave it out, or name the app with --app"));
            }
        };
    }
    match command {
        Command::Services(args)
        | Command::Instances(args)
        | Command::Revisions(args)
        | Command::Certs(args) => fold!(args, ListedCommand),
        Command::Domains(args) => fold!(args, DomainsCommand),
        Command::Routes(args) => fold!(args, RoutesCommand),
        Command::Jobs(args) => fold!(args, JobsCommand),
        Command::Volumes(args) => fold!(args, VolumesCommand),
        Command::Backups(args) => fold!(args, BackupsCommand),
        _ => {}
    }
    Ok(())
}

fn merge(app: &mut Option<String>, other: Option<String>) -> Outcome {
    other.map_or(Ok(()), |other| same_app(app.get_or_insert_with(|| other.clone()), &other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::tests::parsed;

    /// The command as it runs in the folder of the app `here`.
    fn selected(line: &str, is_interactive: bool) -> Outcome<String> {
        let mut cli = parsed(line).unwrap();
        apply(&mut cli.command, &cli.global, is_interactive, || Some("here".to_owned()))?;
        Ok(format!("{:?}", cli.command))
    }

    #[test]
    fn the_option_works_wherever_an_argument_names_the_app() {
        let root = crate::command_line::definition();
        let names_app = |argument: &clap::Arg| {
            argument
                .get_value_names()
                .is_some_and(|names| ["APP", "APP[/SERVICE]"].contains(&names[0].as_str()))
        };
        let nouns = root.get_subcommands().filter(|command| command.get_arguments().any(names_app));
        let verbs = [
            "domains add a.test",
            "cache purge --all",
            "secrets set A",
            "volumes list",
            "release abort",
            "tokens api create a --role read",
            "ci trust github a/b --branch c",
        ];
        for command in nouns.map(clap::Command::get_name).chain(verbs) {
            for line in [format!("{command} -a shop"), format!("--app shop {command}")] {
                assert!(
                    selected(&line, true).is_ok_and(|command| command.contains("\"shop\"")),
                    "`{line}` in argument_of"
                );
            }
        }
        assert!(selected("logs web -a shop", true).unwrap().contains("shop/web"));
        assert!(
            selected("tokens api create a --role read --app b -a c", true).unwrap().contains(r#"["b", "c"]"#)
        );
    }

    #[test]
    fn a_list_in_a_script_does_not_depend_on_the_folder() {
        let is_narrowed = |line, is_interactive| selected(line, is_interactive).unwrap().contains("here");
        assert!(
            is_narrowed("instances", true)
                && is_narrowed("volumes list", true)
                && is_narrowed("status", false)
        );
        assert!(
            !is_narrowed("instances", false)
                && !is_narrowed("instances -A", true)
                && !is_narrowed("status -A", true)
        );
        assert!(!is_narrowed("secrets set A", true) && !is_narrowed("instances --json list shop", true));
    }

    #[test]
    fn an_option_without_effect_is_refused() {
        for line in [
            "nodes -a shop",
            "status a -a b",
            "logs a/web -a b",
            "delete -A",
            "ps -A -a b",
            "ps --app=",
            "domains shop remove a.test",
        ] {
            assert!(selected(line, true).is_err(), "{line}");
        }
    }
}
