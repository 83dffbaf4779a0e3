//! Records of clusters and their instances.

use super::balance::balance_of;
use super::limits::request_limits;
use super::traffic::traffic_of;
use crate::record;
use atoll_model::placed::{ClusterPolicy, InstancePlacement, ReportedInstance, ReportedState};
use atoll_model::{AllowRule, ClusterName, NodeName, RegionName, Share};
use std::str::FromStr;

/// A record whose key or body names something that can't be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A malformed cluster name.
    #[error("`{0}` is not a cluster name")]
    Cluster(String),
    /// A malformed address.
    #[error("`{0}` is not an address")]
    Address(String),
    /// The key of a summary.
    #[error("the key is not `region/cluster`")]
    SummaryKey,
}

impl record::Instance {
    /// The instance that `host` reports.
    ///
    /// # Errors
    /// A malformed cluster name or address.
    pub fn reported_by(self, host: &NodeName) -> Result<ReportedInstance, RecordError> {
        use record::instance::State;
        let state = match self.state() {
            State::Starting => ReportedState::Starting,
            State::Healthy => ReportedState::Healthy,
            State::Unhealthy => ReportedState::Unhealthy,
            State::Draining => ReportedState::Draining,
            State::Exited | State::Stopped => ReportedState::Ended,
        };
        let address = match self.sidecar_address.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| RecordError::Address(clipped(text)))?),
        };
        cluster_name(&self.cluster)?;
        let shared_port = u16::try_from(self.shared_port).ok().and_then(std::num::NonZero::new);
        let (cluster, host, asleep, zone) = (self.cluster, host.to_string(), self.asleep, self.zone);
        Ok(ReportedInstance { cluster, host, state, address, shared_port, asleep, zone })
    }
}

impl TryFrom<record::Placement> for InstancePlacement {
    type Error = RecordError;
    fn try_from(body: record::Placement) -> Result<Self, RecordError> {
        let drains = body.state() == record::placement::State::Drain;
        cluster_name(&body.cluster)?;
        let volumes = body.spec.map(|spec| spec.volume_set).unwrap_or_default();
        let hostname =
            [body.hostname, volumes].into_iter().find(|id| !id.is_empty()).unwrap_or(body.instance);
        Ok(Self {
            cluster: body.cluster,
            host: body.host,
            revision: body.revision,
            hostname,
            hostname_region: body.hostname_region.parse().ok(),
            has_service_address: body.has_service_address,
            drains,
        })
    }
}

impl record::Cluster {
    /// The policy of the cluster whose record has this key.
    ///
    /// # Errors
    /// A malformed cluster name.
    pub fn policy_of(self, key: &str) -> Result<ClusterPolicy, RecordError> {
        let mut regions: Vec<RegionName> =
            self.regions.iter().filter_map(|name| RegionName::new(name).ok()).collect();
        regions.sort_unstable();
        Ok(ClusterPolicy {
            name: cluster_name(key)?,
            public: self.public,
            regions,
            limits: request_limits(self.response_timeout_ms, self.limits.as_ref()),
            shares: shares_of(&self.shares).collect(),
            balance: balance_of(self.balance.as_ref()),
            traffic: traffic_of(self.traffic),
            telemetry: self.telemetry.as_ref().map(|telemetry| Box::new(telemetry.into())),
            app_protocol: atoll_model::AppProtocol::from_name(&self.app_protocol),
        })
    }
}

/// The revisions that get a fixed share of a cluster's requests.
pub fn shares_of(shares: &[record::RevisionShare]) -> impl Iterator<Item = (String, Share)> {
    shares.iter().map(|share| {
        let hundredths = u16::try_from(share.hundredths).unwrap_or(u16::MAX);
        (share.revision.clone(), Share::from_hundredths(hundredths))
    })
}

/// Who may call a cluster.
///
/// # Errors
/// What is not understood. Then nobody may: the rule that is left out might have been the one that restricts.
pub fn allow_rules(told: &[record::AllowRule]) -> Result<Vec<AllowRule>, String> {
    let rule = |told: &record::AllowRule| {
        Ok(AllowRule { from: all(&told.from)?, http: all(&told.http)?, grpc: all(&told.grpc)? })
    };
    told.iter().map(rule).collect()
}

fn all<T: FromStr>(texts: &[String]) -> Result<Vec<T>, String> {
    texts.iter().map(|text| text.parse().map_err(|_| format!("{text:?} is not understood"))).collect()
}

impl record::RegionSummary {
    /// The region and the cluster that the key of a summary names.
    ///
    /// # Errors
    /// The key has another form.
    pub fn parse_key(key: &str) -> Result<(RegionName, &str), RecordError> {
        let (region, cluster) = key.split_once('/').ok_or(RecordError::SummaryKey)?;
        Ok((RegionName::new(region).map_err(|_| RecordError::SummaryKey)?, cluster))
    }
}

fn cluster_name(text: &str) -> Result<ClusterName, RecordError> {
    text.parse().map_err(|_| RecordError::Cluster(clipped(text)))
}

/// Text from another node, for a message.
fn clipped(text: &str) -> String {
    text.escape_debug().take(80).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn what_is_malformed_is_named() {
        let host = NodeName::new("fra1-host").unwrap();
        let good = record::Instance { cluster: "o/a/web".into(), ..record::Instance::default() };
        assert_eq!(good.clone().reported_by(&host).unwrap().address, None);
        let bad = record::Instance { sidecar_address: "here\n".into(), ..good.clone() };
        assert_eq!(bad.reported_by(&host).unwrap_err().to_string(), "`here\\n` is not an address");
        let bad = record::Instance { cluster: "web".into(), ..good };
        assert_eq!(bad.reported_by(&host), Err(RecordError::Cluster("web".into())));
        let bad = record::Placement { cluster: "o/a".into(), ..record::Placement::default() };
        assert_eq!(InstancePlacement::try_from(bad), Err(RecordError::Cluster("o/a".into())));
        assert_eq!(record::Cluster::default().policy_of("x"), Err(RecordError::Cluster("x".into())));
        assert_eq!(record::RegionSummary::parse_key("fra"), Err(RecordError::SummaryKey));
        let (region, cluster) = record::RegionSummary::parse_key("fra/o/a/web").unwrap();
        assert_eq!((region.as_str(), cluster), ("fra", "o/a/web"));
    }
}
