//! Checks that requests pass every hop in every region. A temporary app has one service per region,
//! and every edge requests each of them over HTTPS. So every edge, gateway and host takes part.

use super::https;
use super::layout::Layout;
use crate::api::Api;
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use atoll_api_types::domains::DomainView;
use atoll_api_types::nodes::NodeView;
use atoll_model::app::CompiledApp;
use atoll_model::{
    AppName, Check, CheckKind, HttpCheck, Protocol, RegionName, Scale, ServiceName, ServiceSpec,
};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::Instant;

const APP: &str = "atoll-probe";
/// How long the whole check may take.
const WAIT: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(100);
/// The response of the probe's instances.
const ANSWER: &str = "atoll probe";

/// Returns once every edge has a response from every region, except regions whose hosts are all
/// drained.
pub(crate) async fn pass_all_hops(api: &Api, layout: &Layout, program: &Path) -> Outcome {
    let nodes: Vec<NodeView> = api.list_as("/v1/nodes").await?;
    let takes_instances = |region: &RegionName| {
        let hosts = nodes.iter().filter(|node| node.region == region.as_str());
        let is_host = |node: &NodeView| node.roles.iter().any(|role| role == "host");
        hosts.filter(|node| is_host(node)).any(|node| node.drained.is_none())
    };
    let regions: Vec<RegionName> = layout.regions().into_iter().filter(takes_instances).collect();
    if regions.is_empty() {
        out::note(
            "every host is drained; skipping the request through every hop (`atoll drain` shows what is drained)",
        );
        return Ok(());
    }
    let app = app(&regions, program)?;
    // The responses are enough: the deploy need not have finished. If it fails, its error says why.
    let deploy = async {
        super::apps::deploy_quietly(api, &app).await?;
        std::future::pending().await
    };
    tokio::select! {
        failed = deploy => return failed,
        passed = pass_each_edge(api, &app, layout) => passed?,
    }
    super::apps::delete_quietly(api, &app.app).await
}

async fn pass_each_edge(api: &Api, app: &CompiledApp, layout: &Layout) -> Outcome {
    let until = Instant::now() + WAIT;
    // Requests to instances that still start would be logged as failures.
    while !are_healthy(&api.list(&format!("/v1/instances?app={APP}")).await?, app) && Instant::now() < until {
        tokio::time::sleep(PAUSE / 4).await;
    }
    for (service, label) in app.host_labels() {
        for (_, edge) in layout.edges() {
            let domain = format!("{label}.{}", layout.zone);
            if let Err(failure) = pass(service.as_str(), &domain, edge, layout, until).await {
                return Err(without_certificate(api, &domain).await.unwrap_or(failure));
            }
        }
    }
    Ok(())
}

/// The failure if the CA has not issued a domain's certificate. A client sees only an issuer that it does not know.
async fn without_certificate(api: &Api, domain: &str) -> Option<Failure> {
    let shown: DomainView = api.get_as(&format!("/v1/domains/{domain}")).await.ok()?;
    let why = out::harmless(shown.certificate_error.as_deref()?);
    let failure =
        Failure::new(Exit::TimedOut, format!("the CA has issued no certificate for {domain}: {why}"));
    Some(failure.fix("with --acme-dns, check that this resolver answers for the platform's zone"))
}

fn are_healthy(instances: &[Value], app: &CompiledApp) -> bool {
    instances.iter().filter(|instance| instance["state"] == "healthy").count() >= app.services.len()
}

async fn pass(region: &str, domain: &str, edge: SocketAddr, layout: &Layout, until: Instant) -> Outcome {
    loop {
        let missing = match https::get(edge, domain, "/", &layout.public_ca).await {
            Ok(answer) if answer.status().is_success() && answer.body() == ANSWER => return Ok(()),
            Ok(answer) => {
                let why = answer.headers().get("proxy-status").and_then(|value| value.to_str().ok());
                format!("answered {} {}", answer.status(), why.unwrap_or_default())
            }
            Err(error) => error,
        };
        if Instant::now() > until {
            return Err(Failure::new(
                Exit::TimedOut,
                format!("requests from edge {edge} do not reach region {region}: {missing}"),
            )
            .fix("check the logs of that edge, and of the region's gateway and host"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn app(regions: &[RegionName], program: &Path) -> Outcome<CompiledApp> {
    let wrong = |error: atoll_model::NameError| Failure::failed(error.to_string());
    let check = Check {
        port: None,
        kind: CheckKind::Http(HttpCheck::of("/")),
        every_ms: 100,
        timeout_ms: 2_000,
        grace_ms: 10_000,
        up: 1,
        down: 3,
    };
    let spec = |region: &RegionName| ServiceSpec {
        run: ["probe-instance", "--listen", "127.0.0.1:$PORT"].into_iter().fold(
            vec![program.display().to_string().replace('$', "$$")],
            |mut run, word| {
                run.push(word.to_owned());
                run
            },
        ),
        working_dir: "/".to_owned(),
        env: BTreeMap::new(),
        labels: BTreeMap::new(),
        protocol: Protocol::Http,
        public: true,
        drain_ms: 0,
        checks: vec![check.clone()],
        regions: BTreeMap::from([(region.clone(), Scale { min: 1, max: 1 })]),
        // The probe is a known program, and `ready` waits for it.
        min_healthy_ms: Some(0),
        ..ServiceSpec::default()
    };
    // Every region's name is a valid service name.
    let service = |region: &RegionName| Ok((ServiceName::new(region.as_str()).map_err(wrong)?, spec(region)));
    let services: Outcome<BTreeMap<_, _>> = regions.iter().map(service).collect();
    Ok(CompiledApp {
        app: AppName::new(APP).map_err(wrong)?,
        services: services?,
        hosts: Vec::new(),
        generated_secrets: BTreeMap::new(),
    })
}

/// Runs the probe's server (`atoll probe-instance`).
pub(crate) async fn serve(listen: SocketAddr) -> Outcome {
    let failed = |error: std::io::Error| crate::failure::io(format!("cannot listen on {listen}"), &error);
    let listener = TcpListener::bind(listen).await.map_err(failed)?;
    let open = std::sync::Arc::new(Semaphore::new(64));
    loop {
        let Ok(permit) = std::sync::Arc::clone(&open).acquire_owned().await else { return Ok(()) };
        let Ok((stream, _)) = listener.accept().await else { continue };
        tokio::spawn(async move {
            let _permit = permit;
            let answer = service_fn(|_request| async {
                Ok::<_, !>(http::Response::new(Full::new(bytes::Bytes::from_static(ANSWER.as_bytes()))))
            });
            let served = hyper::server::conn::http1::Builder::new();
            // A client that disconnects is not an error.
            let _ended = served.serve_connection(TokioIo::new(stream), answer).await;
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_probe_is_an_app_like_any_other() {
        let regions = ["fra", "was"].map(|name| RegionName::new(name).unwrap());
        let app = app(&regions, Path::new("/a$b/atoll")).unwrap();
        assert_eq!(app.host_labels()["was"], format!("was--{APP}"));
        assert_eq!(app.services["was"].regions.keys().collect::<Vec<_>>(), [&regions[1]]);
        assert_eq!(app.services["fra"].run[0], "/a$$b/atoll");
        assert_eq!(atoll_manifest::variables_of(&app.services["fra"].run[0]), Ok(vec![]));
    }
}
