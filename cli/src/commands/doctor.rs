//! `atoll doctor`

mod edges;
pub(super) mod findings;
pub(super) mod self_test;

use super::chosen;
use crate::api::doctor::HERE;
use crate::api::{Api, encode};
use crate::args::{DoctorArgs, Global};
use crate::contexts::NONE_SELECTED;
#[cfg(feature = "node")]
use crate::dev::doctor::examine as examine_machine;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format, Paint};
use atoll_api_types::orgs::Whoami;
use atoll_api_types::tokens::TokenRole;
use atoll_doctor::words::counted;
use atoll_doctor::{Check, Finding};
use serde_json::{Value, json};
use std::time::Duration;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How long to work before telling the user about it.
const QUIET_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct DoctorReport {
    own: Vec<Finding>,
    /// As control sent them: a later version has checks that this one does not know.
    of_control: Vec<Value>,
    /// The code with which other commands fail for the same cause.
    exit: Option<Exit>,
}

pub(super) async fn run(args: DoctorArgs, global: &Global) -> Outcome {
    let mut examination = DoctorReport::default();
    let progress = async {
        tokio::time::sleep(QUIET_WAIT).await;
        out::note(&out::for_stderr(Paint::Dim, "checking…"));
        std::future::pending().await
    };
    tokio::select! {
        () = examination.run(&args, global) => {}
        () = progress => {}
    }
    if args.self_test && examination.exit.is_none() {
        let context = chosen(global)?;
        let regions = Api::new(&context)?.readiness().await?.regions;
        for region in regions.keys() {
            examination.own.push(self_test::run(&context, region, None).await?);
        }
    }
    let mut all: Vec<Value> =
        examination.own.iter().map(|finding| json!(finding)).chain(examination.of_control).collect();
    // The worst come last, where a terminal still shows them.
    all.sort_by_key(|finding| (finding["severity"] == "error", finding["severity"] != "ok"));
    let [errors, warnings] =
        ["error", "warning"].map(|severity| all.iter().filter(|one| one["severity"] == severity).count());
    match global.output {
        Format::Json => out::json(&json!({ "findings": all })),
        Format::Table => {
            all.iter().for_each(|finding| findings::print(finding, None));
            out::note(&format!("\n{}, {}", counted(errors, "error"), counted(warnings, "warning")));
        }
    }
    if errors == 0 { Ok(()) } else { Err(Failure::silent(examination.exit.unwrap_or(Exit::Failed))) }
}

impl DoctorReport {
    async fn run(&mut self, args: &DoctorArgs, global: &Global) {
        if args.dev {
            return self.own.extend(examine_machine(args));
        }
        let (api, context) = match chosen(global).and_then(|chosen| Ok((Api::new(&chosen)?, chosen.name))) {
            Ok(selected) => selected,
            Err(failure) if failure.what == NONE_SELECTED && cfg!(feature = "node") => {
                self.own.push(
                    Check::Context.ok(HERE, "no platform is selected, so these checks are for `atoll dev`"),
                );
                return self.own.extend(examine_machine(args));
            }
            Err(failure) => return self.fail(Check::Context, HERE, &failure, "see `atoll help context`"),
        };
        match api.examine(&mut self.own).await {
            Ok(mut who) => {
                if let Some(app) = &global.app {
                    if let Err(failure) = api.get(&format!("/v1/status/{}", encode(app))).await {
                        return self.fail(Check::Api, app, &failure, "`atoll apps` lists the apps");
                    }
                    who.apps = [app.clone()].into();
                }
                if let Err(failure) = self.ask_control(&api, &who).await {
                    self.fail(Check::Api, &api.address(), &failure, "try again, and read control's log");
                }
            }
            Err(step) => {
                self.exit =
                    Some(if step.check == Check::Token { Exit::NotAuthorized } else { Exit::Unreachable });
                // The next thing that this user does is to start it.
                if context == "dev" && step.check == Check::Connect {
                    self.own.extend(examine_machine(args));
                }
                self.own.push(step);
            }
        }
    }

    /// Asks for as much as the token may see.
    async fn ask_control(&mut self, api: &Api, who: &Whoami) -> Outcome {
        let apps: Vec<_> = who.apps.iter().map(|app| encode(app)).collect();
        let paths = match apps.is_empty() {
            true if who.role == TokenRole::Operator.as_str() => vec!["/v1/doctor".to_owned()],
            true => vec!["/v1/doctor/apps".to_owned()],
            false => apps.iter().map(|app| format!("/v1/doctor/apps?app={app}")).collect(),
        };
        let mut of_control = None;
        for path in paths {
            let Some(answer) = api.get_if_known(&path).await? else { break };
            of_control = answer["version"].as_str().map(str::to_owned);
            self.of_control.extend(answer["findings"].as_array().into_iter().flatten().cloned());
        }
        self.own.push(version(of_control.as_deref()));
        let has_build = self.of_control.iter().any(|finding| finding["check"] == json!(Check::Build));
        if cfg!(feature = "node") && !atoll_os::IS_OPTIMIZED && !has_build {
            let summary = "this program is not optimized, which matters on servers; an operator's `atoll doctor` checks those";
            self.own.push(Check::Build.ok(HERE, summary));
        }
        self.own.extend(edges::examine(api, apps.first()).await?);
        Ok(())
    }

    fn fail(&mut self, check: Check, subject: &str, failure: &Failure, advice: &str) {
        let Failure { place, what, fix, exit, .. } = failure;
        self.own.push(check.error(
            place.as_deref().unwrap_or(subject),
            what,
            fix.as_deref().unwrap_or(advice),
        ));
        self.exit = Some(*exit);
    }
}

fn version(of_control: Option<&str>) -> Finding {
    match of_control {
        Some(VERSION) => Check::Version.ok(HERE, &format!("this CLI and control are both version {VERSION}")),
        Some(other) => {
            let summary = format!("this CLI is version {VERSION}, and control is {other}");
            Check::Version.warning(HERE, &summary, "install control's version here")
        }
        None => Check::Version.warning(
            "control",
            "it runs an earlier version, so nodes and apps were not checked",
            "upgrade control; until then, see `atoll status`, `atoll certs` and `atoll nodes`",
        ),
    }
}

#[cfg(not(feature = "node"))]
fn examine_machine(_args: &DoctorArgs) -> Vec<Finding> {
    let Failure { what, fix, .. } = crate::failure::client_only();
    vec![Check::Version.error(HERE, &what, &fix.unwrap_or_default())]
}
