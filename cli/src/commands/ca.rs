//! `atoll ca …`

mod status;

use super::{api, api_to_change, chosen};
use crate::api::{Api, trusting};
use crate::args::{CaCommand, CaRevokeArgs, CaWait, Global, RootStep, RotateRootArgs};
use crate::contexts::ContextsFile;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::ca::{CaRoots, CaView, CertificatesRevoked, RotationResponse};
use atoll_api_types::decode;
use atoll_api_types::nodes::NodeView;
use atoll_api_types::states::CertificateState;
use atoll_model::duration::parse_duration_ms;
use atoll_model::{ClusterName, NodeName, OrgName};
use http::Method;
use serde_json::{Value, json};

use std::time::{Duration, Instant};

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// How long a check or a revocation may take.
const PATIENCE: Duration = Duration::from_secs(300);

pub(super) async fn run(command: CaCommand, global: &Global) -> Outcome {
    match command {
        CaCommand::Status => {
            api(global)?.get("/v1/ca").await.and_then(|state| status::print(&state, global.output))
        }
        CaCommand::Check => check(global).await,
        CaCommand::Roots { pin } => roots(pin, global).await,
        CaCommand::RotateIntermediate(wait) => {
            let (patience, api) = (patience(&wait)?, api_to_change(global)?);
            api.change(Method::POST, "/v1/ca/rotate-intermediate", None).await?;
            out::note("a new intermediate issues");
            follow(&api, &[], patience, global).await
        }
        CaCommand::RotateRoot(args) => rotate_root(args, global).await,
        CaCommand::Revoke(args) => revoke(args, global).await,
    }
}

async fn check(global: &Global) -> Outcome {
    let api = api(global)?;
    api.change(Method::POST, "/v1/ca/check", None).await?;
    let have_answered =
        |state: &CaView| state.nodes.iter().all(|node| node.state != CertificateState::Pending);
    let state = wait_for(&api, PATIENCE, have_answered).await?;
    print_nodes(&state, global)?;
    match decode::<CaView>(&state)?
        .nodes
        .iter()
        .filter(|node| node.state != CertificateState::Ok && node.state != CertificateState::Waiting)
        .count()
    {
        0 => Ok(()),
        count => Err(Failure::failed(format!(
            "the certificates of {count} of the nodes fail, or could not be tried"
        ))),
    }
}

async fn roots(wants_pin: bool, global: &Global) -> Outcome {
    let roots = api(global)?.get("/v1/ca/roots").await?;
    let CaRoots { roots_pem } = decode(&roots)?;
    if wants_pin && !pin(&roots_pem, global).await? {
        return Err(Failure::failed("no context pins the CA of this API")
            .fix("write the output of `atoll ca roots` to a new file, and name that in ATOLL_CA"));
    }
    match global.output {
        Format::Json => out::json(&roots),
        Format::Table if wants_pin => {}
        Format::Table => roots_pem.lines().for_each(|line| out::data(&out::harmless(line))),
    }
    Ok(())
}

/// Stores the roots in the chosen context. Returns false if that does not pin a CA.
async fn pin(pem: &str, global: &Global) -> Outcome<bool> {
    let mut chosen = chosen(global)?;
    trusting(pem.as_bytes()).map_err(Failure::failed)?;
    let Ok(file) = ContextsFile::of_user() else { return Ok(false) };
    let kept = file.read().ok().and_then(|mut all| all.contexts.remove(&chosen.name));
    if kept.is_none_or(|kept| kept.ca.is_none()) {
        return Ok(false);
    }
    chosen.context.ca = Some(pem.to_owned());
    // A proxy in front of the API has a CA of its own, which the context must keep.
    if Api::new(&chosen)?.get("/v1/ca/roots").await.is_err() {
        return Ok(false);
    }
    file.change(|all| {
        all.contexts.entry(chosen.name.clone()).and_modify(|kept| kept.ca = chosen.context.ca);
        Ok(())
    })?;
    out::note(&format!("context {} pins the present roots", chosen.name));
    Ok(true)
}

async fn rotate_root(args: RotateRootArgs, global: &Global) -> Outcome {
    let (patience, api) = (patience(&args.wait)?, api_to_change(global)?);
    if args.step == RootStep::Finish {
        confirm(args.yes, "drop the old root for good?")?;
    }
    let input = json!({ "step": args.step, "without": args.without });
    let taken: RotationResponse =
        decode(&api.change(Method::POST, "/v1/ca/rotate-root", Some(&input)).await?)?;
    out::note(match args.step {
        RootStep::Start => {
            "there is a new root; give `atoll ca roots` to other clients of the API before you switch"
        }
        RootStep::Switch => "all certificates are issued again, under the new root",
        RootStep::Finish => {
            "the old root is dropped; run `atoll control backup` now, since older backups lack this step"
        }
        RootStep::Abort => "the new root is dropped",
    });
    if let Err(failure) = pin(&taken.roots_pem, global).await {
        out::note(&format!(
            "the context still pins the roots from before; run `atoll ca roots --pin` ({failure})"
        ));
    }
    follow(&api, &args.without, patience, global).await
}

/// Waits until the nodes have followed a step.
async fn follow(api: &Api, without: &[NodeName], patience: Duration, global: &Global) -> Outcome {
    let gone =
        api.list_as::<NodeView>("/v1/nodes").await?.into_iter().filter(|node| !node.alive && !node.attached);
    let left: Vec<String> =
        gone.map(|node| node.name).chain(without.iter().map(NodeName::to_string)).collect();
    if !patience.is_zero() {
        out::note("waiting for the nodes; `atoll ca status` shows how far they are");
    }
    let state = wait_for(api, patience, |state| status::awaited(state, &left) == 0).await?;
    print_nodes(&state, global)?;
    if patience.is_zero() || status::awaited(&decode(&state)?, &left) == 0 {
        return Ok(());
    }
    Err(Failure::new(Exit::TimedOut, "the step is taken, but not all nodes have followed yet")
        .fix("control goes on asking them; `atoll ca status` shows how far they are"))
}

async fn revoke(args: CaRevokeArgs, global: &Global) -> Outcome {
    let service = args.service.as_deref().map(cluster_name).transpose()?;
    let api = api_to_change(global)?;
    confirm(
        args.yes,
        match args.node {
            Some(_) => "remove the node for good, and cut the connections of all services that run on it?",
            None => "revoke the service's certificates, and cut its connections?",
        },
    )?;
    let input = json!({ "node": args.node, "service": service });
    let revoked = api.change(Method::POST, "/v1/ca/revoke", Some(&input)).await?;
    let are_denied = |state: &CaView| state.revoked.iter().all(|one| one.denied);
    let state: CaView = decode(&wait_for(&api, PATIENCE, are_denied).await?)?;
    if !are_denied(&state) {
        return Err(Failure::new(Exit::TimedOut, "control has not told the nodes yet")
            .fix("`atoll ca status` shows when it has; `atoll doctor` checks control"));
    }
    let CertificatesRevoked { node, services } = decode(&revoked)?;
    for name in services.iter().chain(&node) {
        out::note(&format!("revoked the certificates of {}", out::cell(name)));
    }
    for node in state.nodes.iter().filter(|node| node.state == CertificateState::Outdated) {
        out::note(&format!(
            "{} runs an earlier version, which ignores revocations of services: upgrade it",
            out::cell(&node.name)
        ));
    }
    if global.output == Format::Json {
        out::json(&revoked);
    }
    Ok(())
}

fn cluster_name(text: &str) -> Outcome<ClusterName> {
    text.parse().or_else(|_| format!("{}/{text}", OrgName::default_org()).parse()).map_err(|_| {
        Failure::usage(format!("`{}` is not a service", out::harmless(text)))
            .place("--service")
            .fix("write APP/SERVICE, or ORG/APP/SERVICE")
    })
}

fn confirm(yes: bool, question: &str) -> Outcome {
    if yes || super::support::agreed(question)? {
        Ok(())
    } else {
        Err(Failure::failed("nothing was changed"))
    }
}

fn patience(wait: &CaWait) -> Outcome<Duration> {
    let ms = parse_duration_ms(&wait.timeout)
        .map_err(|error| Failure::usage(error.to_string()).place("--timeout"))?;
    Ok(if wait.no_wait { Duration::ZERO } else { Duration::from_millis(ms) })
}

/// Returns the CA's state once it is as wanted, or the time is over.
async fn wait_for(api: &Api, patience: Duration, is_wanted: impl Fn(&CaView) -> bool) -> Outcome<Value> {
    let begun = Instant::now();
    loop {
        match api.get("/v1/ca").await {
            last if begun.elapsed() >= patience => return last,
            Ok(state) if is_wanted(&decode(&state)?) => return Ok(state),
            Err(failure) if failure.exit != Exit::Unreachable => return Err(failure),
            // Another control node may be taking over.
            _ => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

fn print_nodes(state: &Value, global: &Global) -> Outcome {
    match global.output {
        Format::Json => out::json(state),
        Format::Table => status::print_nodes(&decode(state)?),
    }
    Ok(())
}
