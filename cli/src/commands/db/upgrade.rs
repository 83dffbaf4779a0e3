//! `atoll db upgrade`: dumps a PostgreSQL, deploys its new major version, and loads the dump into that.

mod scripts;

use crate::api::encode;
use crate::args::{Database, DbUpgradeArgs, DeployArgs, Global, RollbackArgs};
use crate::commands::deploy::database_versions::version_in;
use crate::commands::remote_database::RemoteDatabase;
use crate::commands::remote_database::scripts::SPACE_GUARD;
use crate::commands::{api_to_change, backups, deploy, restart, rollback, support};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format, terminal};
use atoll_api_types::apps::ServiceView;
use serde_json::json;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// How long the clean-up after a failed upgrade waits for a starting instance to accept commands.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(90);

/// What the database's volume has.
#[derive(Debug)]
pub(super) struct UpgradeState {
    version: u64,
    former: Option<FormerData>,
    is_interrupted: bool,
    pub has_archive: bool,
}

#[derive(Debug, Clone, Copy)]
struct FormerData {
    version: u64,
    /// The number of the service's revision that ran with it.
    revision: u64,
}

impl UpgradeState {
    /// Describes an upgrade that needs a further command.
    pub(super) fn summary(&self, remote: &RemoteDatabase) -> Option<String> {
        match self.former {
            _ if self.is_interrupted => Some(format!(
                "an upgrade has closed it to clients; if that command has ended, run `atoll db upgrade {remote} --undo`"
            )),
            Some(FormerData { version, .. }) => Some(format!(
                "the data of version {version} stays until `atoll db upgrade {remote} --confirm`; `--undo` goes back to it"
            )),
            None => None,
        }
    }
}

impl RemoteDatabase {
    pub(super) async fn upgrade_state(&self) -> Outcome<UpgradeState> {
        if self.database != Database::Postgres || !self.is_expanded {
            return Err(Failure::failed(format!(
                "{self} is no PostgreSQL that was deployed with the key `database`"
            ))
            .fix("add a second database, and give it this one's data with `atoll db export` and `import`"));
        }
        let output = self.upgrade_step("look at its volume", scripts::STATE, &[]).await?;
        let numbers = Vec::from_iter(output.split_whitespace().filter_map(|word| word.parse::<u64>().ok()));
        let [version, former, revision, is_interrupted, has_archive] = numbers[..] else {
            return Err(Failure::failed(format!("the volume of {self} shows no version")));
        };
        let former = (former > 0).then_some(FormerData { version: former, revision });
        Ok(UpgradeState { version, former, is_interrupted: is_interrupted > 0, has_archive: has_archive > 0 })
    }

    /// Returns the beginning of the script's output.
    async fn upgrade_step(&self, name: &str, script: &str, arguments: &[&str]) -> Outcome<String> {
        let (script, mut output) = (format!("{}\n{script}", scripts::PREAMBLE), Vec::new());
        let collect = |chunk: &[u8]| {
            output.extend(chunk.iter().take(100_usize.saturating_sub(output.len())));
            Ok(())
        };
        self.run((name, &script), arguments, None, collect).await?.iter().for_each(|line| out::note(line));
        Ok(String::from_utf8_lossy(&output).into_owned())
    }
}

pub(super) async fn run(args: DbUpgradeArgs, global: &Global) -> Outcome {
    let mut remote = RemoteDatabase::find_single(&args.of, global).await?;
    remote.api = api_to_change(global)?;
    let state = remote.upgrade_state().await?;
    let upgrade = Upgrade {
        remote: &remote,
        args: &args,
        global: Global { output: Format::Table, json: false, ..global.clone() },
    };
    match state.former {
        _ if args.undo && state.is_interrupted => upgrade.abort().await?,
        Some(former) if args.undo => upgrade.undo(former).await?,
        Some(former) if args.confirm && !state.is_interrupted => upgrade.confirm(former).await?,
        _ => match state.summary(&remote) {
            Some(summary) => return Err(Failure::failed(format!("{remote}: {summary}"))),
            None if args.undo || args.confirm => {
                return Err(Failure::failed(format!("{remote} has no data of a former version")));
            }
            None => upgrade.start(state.version).await?,
        },
    }
    let state = remote.upgrade_state().await?;
    out::note(&format!("{remote} runs PostgreSQL {}", state.version));
    state.summary(&remote).iter().for_each(|summary| out::note(summary));
    if global.output == Format::Json {
        out::json(
            &json!({ "version": state.version, "former_version": state.former.map(|former| former.version) }),
        );
    }
    Ok(())
}

struct Upgrade<'a> {
    remote: &'a RemoteDatabase,
    args: &'a DbUpgradeArgs,
    /// For its deploys, which must print no JSON of their own.
    global: Global,
}

impl Upgrade<'_> {
    async fn start(&self, present: u64) -> Outcome {
        let (remote, manifest) = (self.remote, deploy::parse_manifest(&self.args.file)?);
        let next = manifest
            .services
            .keys()
            .find(|name| name.as_str() == remote.service)
            .and_then(|name| version_in(&manifest, name));
        let next = next.filter(|next| *next > present).ok_or_else(|| {
            Failure::usage(format!(
                "{remote} runs PostgreSQL {present}, and {} names no later major version",
                manifest.file
            ))
            .fix("raise its `database.version`, or the version in the tag of its `image`")
        })?;
        let deploy = DeployArgs {
            of: Some(remote.to_string()),
            file: self.args.file.clone(),
            is_upgrade: true,
            ..DeployArgs::default()
        };
        remote.upgrade_step("check before the upgrade", scripts::CHECK, &[]).await?;
        self.agree(&format!(
            "close {remote} to its clients while its data goes from version {present} to {next}"
        ))?;
        deploy::prepare(&deploy, &self.global).await.map_err(|failure| {
            let is_refusal = matches!(failure.exit, Exit::Usage | Exit::Failed);
            let advice = is_refusal.then(|| {
                format!(
                    "an upgrade deploys only the database: deploy the manifest's other changes first, with version {present}"
                )
            });
            failure.details([format!("{remote} is unchanged")].into_iter().chain(advice))
        })?;
        let revision = self.revision().await?.to_string();
        self.back_up().await?;
        remote.upgrade_step("start of the upgrade", scripts::BEGIN, &[]).await?;
        let mut is_deploying = false;
        let steps = async {
            out::note(&format!("closing {remote}, and dumping it"));
            remote.upgrade_step("dump", &format!("{SPACE_GUARD}\n{}", scripts::DUMP), &[&revision]).await?;
            is_deploying = true;
            let deployed = Box::pin(deploy::run(deploy, &self.global)).await;
            is_deploying = false;
            deployed?;
            out::note(&format!("loading the dump into version {next}"));
            remote.upgrade_step("load of the dump", &format!("{SPACE_GUARD}\n{}", scripts::LOAD), &[]).await
        };
        let result = tokio::select! {
            // The deploy would take the signal as a request to detach.
            biased;
            _ = terminal::ending_signal() => Err(Failure::failed("the upgrade was interrupted")),
            result = steps => result,
        };
        let Err(failure) = result else {
            self.renew_backup().await;
            return Ok(());
        };
        out::note(&format!("the upgrade has not succeeded; opening {remote} again"));
        let failure = if failure.what.is_empty() {
            Failure::failed("the new version was not deployed")
        } else {
            failure
        };
        if is_deploying {
            // It would stop the former version after this command has ended.
            let _may_not_have_begun = restart::cancel(Some(remote.app.clone()), &self.global).await;
        }
        Err(match async { self.abort().await.and(remote.upgrade_state().await) }.await {
            Ok(state) => {
                failure.details([format!("{remote} runs version {}, with all its data", state.version)])
            }
            Err(other) => failure
                .details([other.what])
                .fix(format!("it may be closed: run `atoll db upgrade {remote} --undo`")),
        })
    }

    /// Opens the database after an upgrade that did not reach its end.
    async fn abort(&self) -> Outcome {
        let start = Instant::now();
        while let Err(failure) = self.open().await {
            if start.elapsed() > INSTANCE_TIMEOUT {
                return Err(failure);
            }
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        let state = self.remote.upgrade_state().await?;
        if let Some(former) = state.former.filter(|_| state.is_interrupted) {
            self.roll_back(former, false).await?;
        }
        self.renew_backup().await;
        Ok(())
    }

    /// Fails until the instance runs, and no deploy is about to replace it.
    async fn open(&self) -> Outcome {
        self.revision().await?;
        self.remote.upgrade_step("end of the upgrade", scripts::ABORT, &[]).await.map(drop)
    }

    async fn undo(&self, former: FormerData) -> Outcome {
        let remote = self.remote;
        self.roll_back(former, true).await?;
        self.agree(&format!("discard all that was written to {remote} since its upgrade"))?;
        self.back_up().await?;
        remote.upgrade_step("return to the former data", scripts::UNDO, &[]).await?;
        if let Err(failure) = self.roll_back(former, false).await {
            let is_kept = remote.upgrade_step("clean-up", scripts::KEEP, &[]).await.is_ok();
            return Err(if is_kept {
                failure
            } else {
                failure.fix(format!("its next start has the former data: deploy version {}", former.version))
            });
        }
        self.renew_backup().await;
        out::note(&format!("put version {} back into the manifest", former.version));
        Ok(())
    }

    async fn confirm(&self, former: FormerData) -> Outcome {
        out::note(&format!("removing the data of version {}", former.version));
        self.remote.upgrade_step("removal of the former data", scripts::CONFIRM, &[]).await.map(drop)
    }

    async fn roll_back(&self, former: FormerData, dry_run: bool) -> Outcome {
        let (of, revision) = (Some(self.remote.to_string()), Some(former.revision.to_string()));
        rollback::run(RollbackArgs { of, revision, leave_data: false, no_wait: false, dry_run }, &self.global)
            .await
    }

    async fn revision(&self) -> Outcome<u64> {
        let RemoteDatabase { api, app, service, .. } = self.remote;
        let services: Vec<ServiceView> = api.list_as(&format!("/v1/services?app={}", encode(app))).await?;
        let view = services.iter().find(|view| view.service == *service && view.revision == view.last_good);
        view.and_then(|view| view.number)
            .ok_or_else(|| Failure::failed(format!("a deploy of {} is under way", self.remote)))
    }

    fn agree(&self, action: &str) -> Outcome {
        match self.args.yes {
            true => Ok(()),
            false if !std::io::stdin().is_terminal() => {
                Err(Failure::usage(format!("this would {action}")).fix("add --yes"))
            }
            false => support::agreed(&format!("{action}?"))?
                .then_some(())
                .ok_or_else(|| Failure::failed("nothing was changed")),
        }
    }

    async fn back_up(&self) -> Outcome {
        let RemoteDatabase { api, app, service, .. } = self.remote;
        if !self.args.no_backup {
            let advice = "`--no-backup` goes on without a backup".to_owned();
            backups::back_up(api, app, service).await.map_err(|failure| failure.details([advice]))?;
        }
        Ok(())
    }

    /// The archive of its log has ended with the change of the version, and begins again with a backup.
    async fn renew_backup(&self) {
        let RemoteDatabase { api, app, service, .. } = self.remote;
        if self.remote.upgrade_state().await.is_ok_and(|state| state.has_archive) {
            return;
        }
        if let Err(failure) = backups::back_up(api, app, service).await {
            out::note(&format!(
                "warning: {} has no backup of this version yet: {}",
                self.remote, failure.what
            ));
        }
    }
}
