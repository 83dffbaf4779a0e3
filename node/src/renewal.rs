//! Renews the node's certificate at about half of its lifetime, and when the CA has changed. Open connections are not
//! affected.

use crate::config::NodeConfig;
use crate::identity::{self, RenewedCertificates};
use anyhow::{Context, ensure};
use atoll_gossip::Gossip;
use atoll_identity::{Identity, RecordIdentity, TrustStore, is_issued_by, load_material, load_record};
use atoll_mesh_ca::MeshCa;
use atoll_mesh_ca::client::{renew_at_ms, retry_after};
use atoll_process::Drain;
use atoll_wire::node::CheckCertificates;
use prometheus_client::metrics::counter::Counter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::transport::Channel;
use tracing::{info, warn};

/// Maximum sleep, so that changes of the clock are noticed.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// Who issues the new certificate.
pub(crate) enum Issuer {
    /// Control, over the node plane.
    Control(Channel),
    /// The CA in this process.
    Own(Arc<MeshCa>),
}

pub(crate) struct Counters {
    /// Successful renewals.
    pub renewed: Counter,
    /// Failed renewals.
    pub failed: Counter,
    /// Failures to save a certificate to disk.
    pub unsaved: Counter,
}

/// Replaces the node's certificates.
pub(crate) struct Renewal {
    pub config: NodeConfig,
    pub own: Identity,
    pub gossip: Gossip,
    pub issuer: Issuer,
    pub counters: Counters,
    /// Locked throughout a renewal, so that an earlier answer of control never replaces a later one.
    pub record: Mutex<RecordIdentity>,
}

impl Renewal {
    /// Renews in time, until the node drains.
    pub(crate) async fn run(self: Arc<Self>, drain: Drain) {
        let own = &self.own;
        let mut random: u64 = rand::random();
        let mut failures: u32 = 0;
        let mut renewed: Option<Instant> = None;
        loop {
            let now_ms = own.clock().now_ms();
            let left = Duration::from_millis(own.not_after_ms().saturating_sub(now_ms));
            let wait = match failures {
                0 => {
                    let at_ms = renew_at_ms(own.not_before_ms(), own.not_after_ms(), random);
                    let life = Duration::from_millis(own.not_after_ms().saturating_sub(own.not_before_ms()));
                    // If the clock is days ahead, every new certificate is due at once; this limits the
                    // rate.
                    let since = renewed.map_or(life, |at| at.elapsed());
                    Duration::from_millis(at_ms.saturating_sub(now_ms)).max((life / 10).saturating_sub(since))
                }
                _ => retry_after(failures, left, random),
            };
            tokio::select! {
                () = tokio::time::sleep(wait.min(LOOK_AGAIN)) => {}
                () = drain.draining() => return,
            }
            let mut record = self.record.lock().await;
            self.save(&record);
            if wait > LOOK_AGAIN {
                continue;
            }
            random = rand::random();
            match self.renew(&mut record, false).await {
                Ok(()) => (failures, renewed) = (0, Some(Instant::now())),
                Err(_logged) => failures = failures.saturating_add(1),
            }
        }
    }

    /// Renews unless the certificates are as control wants them, and makes sure that a restart would find them.
    pub(crate) async fn follow(&self, wanted: &CheckCertificates) -> anyhow::Result<()> {
        let is_met = |record: &RecordIdentity| {
            let own = self.own.current();
            wanted.is_met_by(&own.chain, &own.roots)
                && wanted.roots.first().is_some_and(|root| is_issued_by(record.issuer(), root))
        };
        let mut record = self.record.lock().await;
        if !is_met(&record) {
            if let Issuer::Own(ca) = &self.issuer {
                let state = ca.state();
                let is_same =
                    **state.intermediate() == *wanted.issuer && state.roots().len() == wanted.roots.len();
                ensure!(is_same, "this control node has not read the CA's new keys from etcd yet");
            }
            self.renew(&mut record, false).await?;
            ensure!(is_met(&record), "the CA has changed again meanwhile");
        }
        ensure!(
            self.save(&record),
            "it can't be saved in {}: check space and permissions",
            self.dir().display()
        );
        Ok(())
    }

    /// Recovers the node's certificates if their root was dropped while the node was away.
    pub(crate) async fn catch_up(&self) {
        let own = self.own.current();
        let roots = match &self.issuer {
            Issuer::Own(ca) => ca.roots(),
            Issuer::Control(_) => identity::roots_of_control(&self.config, &own).await,
        };
        let Ok(trust) = TrustStore::new(own.trust_domain.clone(), &roots) else { return };
        let mut record = self.record.lock().await;
        if !trust.links(&self.own.current().chain) {
            let _logged = self.renew(&mut record, true).await;
        }
    }

    /// `is_refused`: control no longer accepts the present certificate.
    async fn renew(&self, record: &mut RecordIdentity, is_refused: bool) -> anyhow::Result<()> {
        let (own, now_ms) = (&self.own, self.own.clock().now_ms());
        let renewed = match &self.issuer {
            Issuer::Own(ca) => identity::issue_locally(&self.config, ca, own.own().epoch, record, now_ms),
            Issuer::Control(_) if is_refused || own.not_after_ms() <= now_ms => {
                identity::recover(&self.config, &own.current(), record).await
            }
            Issuer::Control(channel) => identity::renew(channel.clone(), record).await,
        };
        renewed.and_then(|renewed| self.apply(renewed, record)).inspect_err(|cause| {
            self.counters.failed.inc();
            warn!(cause = format!("{cause:#}"), "cannot renew the node's certificate; trying again");
        })
    }

    fn apply(&self, renewed: RenewedCertificates, record: &mut RecordIdentity) -> anyhow::Result<()> {
        let loses_root = self.own.current().roots.iter().any(|root| !renewed.material.roots.contains(root));
        self.own.replace(renewed.material)?;
        if let Some(new) = renewed.record {
            self.gossip
                .renew_record_identity(new.clone())
                .context("the new record certificate can't be used")?;
            *record = new;
        }
        if loses_root {
            self.gossip.recheck_signers();
        }
        self.save(record);
        self.counters.renewed.inc();
        info!(not_after_ms = self.own.not_after_ms(), "renewed the node's certificate");
        Ok(())
    }

    /// Writes what is not on disk as it is in use. Returns whether all is there now.
    fn save(&self, record: &RecordIdentity) -> bool {
        let (dir, own) = (self.dir(), self.own.current());
        let has_record = matches!(load_record(&dir), Ok(Some(kept)) if kept.chain == record.chain);
        let has_own = matches!(load_material(&dir), Ok(Some(kept)) if kept.chain == own.chain && kept.roots == own.roots);
        let is_saved = has_record && has_own
            || atoll_process::files::blocking(|| identity::keep(&dir, &own, (!has_record).then_some(record)));
        self.counters.unsaved.inc_by(u64::from(!is_saved));
        is_saved
    }

    fn dir(&self) -> PathBuf {
        self.config.data_dir.join("identity")
    }
}
