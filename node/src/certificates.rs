//! Keeps the node in step with the mesh CA: answers control's check of its certificates, and finds out whether a
//! missed rotation is why control does not let it in.

use crate::renewal::Renewal;
use atoll_control::stale_signers;
use atoll_identity::{PeerPolicy, trial};
use atoll_model::{Role, Roles};
use atoll_process::Drain;
use atoll_wire::node::{CertificatesAnswer, CheckCertificates};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Notify;

const PROBLEMS_MAX: usize = 16;
const SIGNERS_MAX: usize = 64;
/// Least time between two questions for control's roots, while the node can't connect. They count towards its limit on
/// joins.
const CATCH_UP_EVERY: Duration = Duration::from_secs(5);

/// All mesh certificates of a node.
pub(crate) struct Certificates {
    pub renewal: Arc<Renewal>,
    /// The addresses of the node plane.
    pub control: crate::node_plane::ControlAddresses,
    pub roles: super::roles::Roles,
}

impl Certificates {
    pub(crate) async fn check(&self, wanted: &CheckCertificates) -> CertificatesAnswer {
        // The node's own come first: it adds the roots that it trusts to those of its workloads.
        let own = self.check_own(wanted).await;
        let mut results = vec![own.map_err(|why| format!("the node's certificate: {why}"))];
        if let Some(host) = self.roles.host() {
            results.extend(host.check_certificates(wanted).await);
        }
        let stale = wanted.roots.first().map(|root| stale_signers(&self.renewal.gossip, root));
        CertificatesAnswer {
            handshakes: results.len().try_into().unwrap_or(u32::MAX),
            problems: results.into_iter().filter_map(Result::err).take(PROBLEMS_MAX).collect(),
            stale_signers: stale.into_iter().flatten().take(SIGNERS_MAX).collect(),
        }
    }

    async fn check_own(&self, wanted: &CheckCertificates) -> Result<(), String> {
        self.renewal.follow(wanted).await.map_err(|why| format!("{why:#}"))?;
        let mut failure = String::new();
        // One is enough: the other control nodes may be down.
        for address in self.control.candidates() {
            let control = PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Control));
            match trial::run(&self.renewal.own, control, TcpStream::connect(address)).await {
                Ok(_) => return Ok(()),
                Err(why) => failure = why.to_string(),
            }
        }
        Err(failure)
    }
}

/// Looks for a missed rotation whenever the connection to control has `failed`, until the node drains.
pub(crate) async fn catch_up(renewal: Arc<Renewal>, failed: Arc<Notify>, drain: Drain) {
    let looking = async {
        loop {
            failed.notified().await;
            renewal.catch_up().await;
            tokio::time::sleep(CATCH_UP_EVERY).await;
        }
    };
    tokio::select! {
        () = looking => {}
        () = drain.draining() => {}
    }
}
