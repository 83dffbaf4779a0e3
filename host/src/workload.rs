//! Workload certificates: one for each service, shared by its instances, kept on disk, and renewed after half their
//! lifetime, or when control asks for it.

mod schedule;
mod store;

use store::Validity;
pub(crate) use store::Workload;

use crate::metrics::HostMetrics;
use atoll_identity::Clock;
use atoll_model::ClusterName;
use atoll_wire::node::{CheckCertificates, IdentityReply};
use futures_util::future::BoxFuture;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::{info, warn};

/// Requests a certificate from the CA, for a service and with a PKCS#10 request (DER). The error is one line.
pub(crate) type CertificateIssuer =
    Arc<dyn Fn(ClusterName, Vec<u8>) -> BoxFuture<'static, Result<IdentityReply, String>> + Send + Sync>;

/// Maximum uninterrupted wait, since clocks can be set and machines can sleep.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a new certificate waits for a stalled disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The certificates of the services with instances on this host.
pub(crate) struct Workloads {
    folder: PathBuf,
    issue: CertificateIssuer,
    metrics: HostMetrics,
    clock: Clock,
    /// What control has last said that certificates should be.
    wanted: watch::Sender<Option<CheckCertificates>>,
    services: Mutex<HashMap<ClusterName, watch::Sender<Option<Arc<Workload>>>>>,
}

impl std::fmt::Debug for Workloads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Workloads").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl Workloads {
    /// Keeps certificates in `folder`, which must exist and be private. `clock` decides when to renew them.
    #[must_use]
    pub(crate) fn new(folder: PathBuf, issue: CertificateIssuer, metrics: HostMetrics, clock: Clock) -> Self {
        Self { folder, issue, metrics, clock, wanted: watch::Sender::new(None), services: Mutex::default() }
    }

    /// Renews the certificates that are not as wanted.
    pub(crate) fn renew_for(&self, wanted: CheckCertificates) {
        self.wanted.send_replace(Some(wanted));
    }

    /// Follows the correction of the machine's clock, in ms. It applies when certificates are validated.
    #[must_use]
    pub(crate) fn corrections(&self) -> watch::Receiver<i64> {
        self.clock.corrections()
    }

    /// Follows a service's certificate; `None` until there is one. It is renewed for as long as a receiver exists.
    pub(crate) fn follow(&self, cluster: &ClusterName) -> watch::Receiver<Option<Arc<Workload>>> {
        let mut services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        services.retain(|_, sender| !sender.is_closed());
        if let Some(sender) = services.get(cluster) {
            return sender.subscribe();
        }
        let mut wanted = self.wanted.subscribe();
        // The CA may have changed while the service had no instance here.
        let is_usable = |kept: &Workload| {
            wanted.borrow_and_update().as_ref().is_none_or(|wanted| kept.meets(wanted, cluster))
        };
        let kept = store::load(&self.folder, cluster).filter(is_usable).map(Arc::new);
        let (sender, receiver) = watch::channel(kept);
        services.insert(cluster.clone(), sender.clone());
        let keeper = CertificateRenewer {
            cluster: cluster.clone(),
            folder: self.folder.clone(),
            issue: Arc::clone(&self.issue),
            metrics: self.metrics.clone(),
            clock: self.clock.clone(),
            sender,
        };
        tokio::spawn(keeper.run(wanted));
        receiver
    }
}

/// Renews the certificate of one service.
struct CertificateRenewer {
    cluster: ClusterName,
    folder: PathBuf,
    issue: CertificateIssuer,
    metrics: HostMetrics,
    clock: Clock,
    sender: watch::Sender<Option<Arc<Workload>>>,
}

impl CertificateRenewer {
    async fn run(self, mut wanted: watch::Receiver<Option<CheckCertificates>>) {
        let mut failures = 0;
        let mut jitter = rand::random::<f64>();
        let mut renewed: Option<Instant> = None;
        loop {
            let wait = self.wait(failures, jitter).max(self.rest(renewed));
            if !wait.is_zero() {
                tokio::select! {
                    () = tokio::time::sleep(wait.min(WAIT_MAX)) => if wait > WAIT_MAX {
                        continue;
                    },
                    () = self.outdated(&mut wanted) => {}
                    () = self.sender.closed() => return,
                }
            }
            let outcome = tokio::select! {
                outcome = self.renew() => outcome,
                () = self.sender.closed() => return,
            };
            jitter = rand::random();
            match outcome {
                Ok(()) => (failures, renewed) = (0, Some(Instant::now())),
                Err(cause) => {
                    failures += 1;
                    self.metrics.certificate_failures.inc();
                    warn!(cluster = %self.cluster, %cause, failures, "no workload certificate; trying again");
                }
            }
        }
    }

    /// Resolves when control asks for another certificate than the present one. Once for each time that it asks, since
    /// the CA may have gone further meanwhile.
    async fn outdated(&self, wanted: &mut watch::Receiver<Option<CheckCertificates>>) {
        while wanted.changed().await.is_ok() {
            if let (Some(wanted), Some(own)) = (&*wanted.borrow_and_update(), &*self.sender.borrow())
                && !own.meets(wanted, &self.cluster)
            {
                return;
            }
        }
        std::future::pending().await
    }

    /// Limits renewals to ten in a certificate's lifetime. With a clock that is days ahead, every new certificate would
    /// be due at once.
    fn rest(&self, renewed: Option<Instant>) -> Duration {
        let life = self.sender.borrow().as_ref().map_or(Duration::ZERO, |workload| {
            let Validity { not_before_ms, not_after_ms } = workload.validity;
            Duration::from_millis(not_after_ms.saturating_sub(not_before_ms))
        });
        renewed.map_or(Duration::ZERO, |at| (life / 10).saturating_sub(at.elapsed()))
    }

    fn wait(&self, failures: u32, jitter: f64) -> Duration {
        let validity = self.sender.borrow().as_ref().map(|workload| workload.validity);
        Duration::from_millis(schedule::wait_ms(validity, self.clock.now_ms(), failures, jitter))
    }

    async fn renew(&self) -> Result<(), String> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|cause| cause.to_string())?;
        let request =
            CertificateParams::default().serialize_request(&key).map_err(|cause| cause.to_string())?;
        let reply = (self.issue)(self.cluster.clone(), request.der().to_vec()).await?;
        let workload = Arc::new(Workload::new(reply, key.serialize_der())?);
        let (folder, cluster, copy) = (self.folder.clone(), self.cluster.clone(), Arc::clone(&workload));
        let saving = tokio::task::spawn_blocking(move || store::save(&folder, &cluster, &copy));
        if let Err(cause) = async { tokio::time::timeout(SAVE_TIMEOUT, saving).await?? }.await {
            // The certificate still works. It is only missing if the host restarts while the CA is unreachable.
            self.metrics.state_errors.inc();
            warn!(cluster = %self.cluster, %cause, "the workload certificate could not be kept on disk");
        }
        self.metrics.certificates.inc();
        info!(cluster = %self.cluster, not_after_ms = workload.validity.not_after_ms, "workload certificate");
        self.sender.send_replace(Some(workload));
        Ok(())
    }
}
