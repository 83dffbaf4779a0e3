//! Turns one-off services, such as a migration that others wait for, into release commands.

use super::{Draft, order};
use crate::app::{Protocol, Service, Variable};
use crate::notes::Notes;
use atoll_model::RestartPolicy;
use std::collections::BTreeSet;

/// A release command belongs to a service, and only a cron job has no instances. This is the rarest schedule.
const RARELY: &str = "0 0 29 2 *";

pub(super) fn convert(drafts: &mut Vec<Draft>, notes: &mut Notes) {
    let one_offs: Vec<usize> = (0..drafts.len()).filter(|at| order::is_one_off(drafts, *at)).collect();
    one_offs.iter().for_each(|job| order::add_callees(drafts, *job));
    let prerequisites = order::needed_by(drafts, &one_offs);
    for at in one_offs.iter().chain(&prerequisites).copied() {
        let needed = order::needs(drafts, &drafts[at]).map(|needed| drafts[needed].service.name.clone());
        drafts[at].service.release_after = Vec::from_iter(BTreeSet::from_iter(needed));
    }
    let mut merged = Vec::new();
    for at in one_offs.iter().copied() {
        let job = &drafts[at];
        if !order::is_awaited(drafts, job) {
            let what = "by its name, it is a one-off that runs before each deploy: unlike under Compose, its failure fails that";
            notes.assumed(job.service.line, &job.key, what);
        }
        if job.restart.as_ref().is_some_and(|setting| setting.policy != RestartPolicy::Never) {
            let what = "a one-off service runs once in a deploy: let its command retry";
            notes.lost(job.service.line, &job.key_of("restart"), what);
        }
        if let Some(volume) = job.service.volumes.first() {
            let what = "it becomes a release command, which sees no volumes: let the service that needs the files write them";
            notes.todo(volume.line, &volume.key, what);
        }
        // A job that another one follows stays a service, so that `release_after` can name it. Otherwise its owner is
        // preferably a service that waits for it, and none that has to start before a job.
        let can_own = |other: &usize| {
            !prerequisites.contains(&at) && !one_offs.contains(other) && !prerequisites.contains(other)
        };
        let mut others: Vec<usize> = (0..drafts.len()).filter(can_own).collect();
        others.sort_by_key(|other| !order::needs(drafts, &drafts[*other]).any(|needed| needed == at));
        let owner = others.into_iter().find_map(|other| Some((other, command_in(&drafts[other], job)?)));
        let (variables, after) = (job.service.compose_inputs.clone(), job.service.release_after.clone());
        let runner = owner.as_ref().map_or(at, |(owner, _)| *owner);
        add_awaits(drafts, at, runner);
        let earlier = order::needed_by(drafts, &[at]).into_iter().filter(|needed| one_offs.contains(needed));
        let earlier = Vec::from_iter(earlier.map(|needed| drafts[needed].service.name.clone()));
        drafts[runner].service.awaits.extend(earlier);
        match owner {
            Some((owner, command)) => {
                let (job, runner) = (&drafts[at], &drafts[owner].service);
                let extra = extra_variables(runner, &job.service).join(", ");
                if !extra.is_empty() {
                    let what =
                        format!("it is the release command of `{}`, so it also gets {extra}", runner.name);
                    notes.lost(job.service.line, &job.key, what);
                }
                let owner = &mut drafts[owner];
                owner.service.compose_inputs.extend(variables);
                (owner.service.release_command, owner.service.release_after) = (command, after);
                merged.push(at);
            }
            None => keep_apart(&mut drafts[at], notes),
        }
    }
    merged.into_iter().rev().for_each(|at| drop(drafts.remove(at)));
}

/// Notes at the services that await a job which other service has its release command.
fn add_awaits(drafts: &mut [Draft], job: usize, owner: usize) {
    let (job, owner) = (drafts[job].name_in_source().to_owned(), drafts[owner].service.name.clone());
    for draft in drafts.iter_mut().filter(|draft| draft.service.name != owner) {
        if draft.dependencies.iter().any(|needed| needed.waits_for_end && needed.name == job) {
            draft.service.awaits.push(owner.clone());
        }
    }
}

/// The names of the variables that a service has, and another one lacks or has with another value.
fn extra_variables<'a>(service: &'a Service, other: &Service) -> Vec<&'a str> {
    let is_shared = |variable: &Variable| {
        other.env.iter().any(|own| own.name == variable.name && own.value == variable.value)
    };
    service
        .env
        .iter()
        .filter(|variable| !is_shared(variable))
        .map(|variable| variable.name.as_str())
        .collect()
}

/// The release command by which `owner` does exactly what `job` does, if there is one.
fn command_in(owner: &Draft, job: &Draft) -> Option<Vec<String>> {
    let (own, other) = (&owner.service, &job.service);
    let place = |service: &Service| {
        let limits = service.limits.as_ref().map(|limits| limits.resources);
        (
            service.settings.user.clone(),
            service.settings.working_dir.clone(),
            service.settings.read_only,
            limits,
        )
    };
    let is_alike = own.container == other.container
        && own.folder == other.folder
        && place(own) == place(other)
        && extra_variables(other, own).is_empty()
        && other.settings.tmpfs.iter().all(|path| own.settings.tmpfs.contains(path))
        && other.settings.mounts.iter().all(|mount| own.settings.mounts.contains(mount));
    if !is_alike || !own.release_command.is_empty() {
        return None;
    }
    if own.settings.entrypoint.is_empty() && own.settings.args.is_empty() {
        return whole_command(job);
    }
    // The command replaces only the arguments.
    let has_same_entrypoint = other.run.is_empty() && own.settings.entrypoint == other.settings.entrypoint;
    (has_same_entrypoint && !other.settings.args.is_empty()).then(|| other.settings.args.clone())
}

/// The program with all of its arguments, unless only an image knows some of them.
fn whole_command(job: &Draft) -> Option<Vec<String>> {
    let Service { run, settings, .. } = &job.service;
    let words = if !run.is_empty() {
        run.clone()
    } else if !settings.entrypoint.is_empty() {
        [&settings.entrypoint[..], &settings.args].concat()
    } else {
        let stage = job.dockerfile.clone()?;
        let args = Some(settings.args.clone()).filter(|args| !args.is_empty());
        let args = args.or_else(|| stage.command.map(|command| command.run));
        [stage.entrypoint.map(|command| command.run).unwrap_or_default(), args.unwrap_or_default()].concat()
    };
    (!words.is_empty()).then_some(words)
}

/// Keeps a job that no other service can run as a service without instances.
fn keep_apart(job: &mut Draft, notes: &mut Notes) {
    let whole = whole_command(job);
    let service = &mut job.service;
    if !service.settings.args.is_empty() {
        service.release_command = service.settings.args.clone();
    } else if let Some(whole) = whole {
        service.settings.entrypoint.clear();
        (service.run, service.release_command) = (whole.clone(), whole);
    } else {
        let what =
            "it becomes a release command, but only its image knows the command: write that as `command`";
        notes.todo(service.line, &job.key, what);
    }
    (service.schedule, service.protocol, service.listens, service.public) =
        (Some(RARELY), Protocol::Http, false, false);
    (service.scale, service.stop_timeout_ms, service.has_one_region) = (None, None, false);
    if service.settings.hostname.take().is_some() {
        notes.lost(
            service.line,
            &format!("{}.hostname", job.key),
            "a one-off service gets a hostname of its own",
        );
    }
    service.settings.aliases.clear();
    service.checks.clear();
    service.volumes.clear();
    service.further_ports.clear();
    let what = "it is a cron job with a release command, so it runs in each deploy, and also on 29 February";
    notes.lost(service.line, &job.key, what);
}
