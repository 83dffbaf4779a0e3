//! Forwards a request to a region, and retries where that is allowed.

use super::Regions;
use super::attempt::{ask_gateway, tries_used};
use super::choice::{ChoiceCache, Target, TriedGateways, eligible};
use super::known::{Gateway, Gateways, RegionHealth};
use super::tunnel_states::TunnelStates;
use super::tunnels::{TunnelFacts, Tunnels};
use crate::forward::request::RegionAffinity;
use crate::forward::request::{AttemptCounter, Destination, UpstreamRequest};
use crate::forward::tunnel::TunnelState;
use crate::http::answer::LocalReply;
use crate::http::body::Body;
use crate::http::client::Failover;
use crate::http::client::timeout_margin::TO_REGION;
use crate::http::headers;
use atoll_model::balance::Algorithm;
use atoll_model::{Hop, Reason, RegionName};
use atoll_routing::hashing::key_of;
use atoll_routing::region::Health;
use atoll_routing::retry::{Delivery, MethodClass, RetryDecision};
use atoll_stats::diagnosis::Place;
use http::Response;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Instant;
use tracing::debug;

/// Most gateways called for one request, including those that refuse without a try.
const ATTEMPTS_MAX: usize = 8;

/// An instance's response, by way of another region.
#[derive(Debug)]
pub struct RegionResponse {
    /// The response.
    pub response: Response<Body>,
    /// Region that the response comes from.
    pub region: RegionName,
}

impl Regions {
    /// Creates a set without tunnels: [`Self::follow`] opens them.
    #[must_use]
    pub fn new(facts: TunnelFacts) -> Self {
        Self { tunnels: Tunnels::new(facts), memory: ChoiceCache::default() }
    }

    /// Opens and closes tunnels as gateways come and go, and shows them on `states`. Runs as long as the worker.
    pub async fn follow(&self, gateways: &Gateways, states: &TunnelStates, worker: usize) {
        self.tunnels.follow(gateways, states, worker).await;
    }

    /// Whether a reachable region is known to have a healthy instance of `to`.
    #[must_use]
    pub fn any_healthy(&self, summaries: &[RegionHealth], among: &[RegionName], to: &Destination) -> bool {
        let views = self.tunnels.regions(summaries, to, among);
        views.iter().any(|view| view.tunnel_up && view.health != Health::None)
    }

    /// Forwards until an instance has responded, or no further try is allowed. `among` are the regions where the
    /// cluster runs, sorted; if it is empty, any region may serve. `summaries` returns what their gateways report about
    /// the cluster, at each try.
    ///
    /// # Errors
    /// The answer to give instead, and whether any try may have reached an instance. When every region was without an
    /// instance, the reason is `no-region`, not that of a single region.
    pub async fn forward(
        &self,
        summaries: impl Fn() -> Option<Arc<[RegionHealth]>>,
        among: &[RegionName],
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<RegionResponse, LocalReply> {
        let (hop, cluster) = (self.tunnels.facts().hop, &*outgoing.to.text);
        let avoided = self.memory.avoided(cluster, || outgoing.error_source());
        let mut tried =
            TriedGateways { affinity: affinity_of(outgoing), avoided, ..TriedGateways::default() };
        let mut last: Option<LocalReply> = None;
        let mut sent_any = false;
        let mut held = false;
        let among = match tried.is_for_write() {
            true => among,
            false => eligible(&outgoing.to, &self.tunnels.facts().region, among),
        };
        // Whether the last attempt has left a silent connection.
        let has_left = Cell::new(false);
        for _ in 0..ATTEMPTS_MAX {
            if tries.left() == 0 {
                break;
            }
            let summaries = summaries();
            let summaries = summaries.as_deref().unwrap_or_default();
            let now = Instant::now();
            let target = match self.memory.choose(&self.tunnels, summaries, &outgoing.to, among, &tried, now)
            {
                Some(target) => target,
                // Every tunnel broke a moment ago, which passes. Nothing was sent so far.
                None if last.is_none() && !held => {
                    held = true;
                    let is_up = Box::pin(self.tunnels.come_up(among, Some(&outgoing.to))).await;
                    tries.remote.borrow_mut().lose(Place::Tunnel, now.elapsed());
                    if is_up {
                        continue;
                    }
                    let regions = self.tunnels.regions(summaries, &outgoing.to, among);
                    tries.remote.borrow_mut().found_no_tunnel =
                        !regions.iter().any(|region| region.tunnel_up);
                    break;
                }
                // The same gateway may have a new connection by now, or soon.
                None if has_left.take() => {
                    tried.gateways.clear();
                    let held_for = (!std::mem::replace(&mut held, true)).then_some(&*outgoing.to);
                    Box::pin(self.tunnels.come_up(among, held_for)).await;
                    tries.remote.borrow_mut().lose(Place::Tunnel, now.elapsed());
                    continue;
                }
                None => break,
            };
            let Some(body) = outgoing.body.body() else { break };
            tries.remote.borrow_mut().begin(&target.region, target.tunnel.relay_region(), now);
            has_left.set(false);
            let failover = |delivery| {
                let is_other = |gateway: &Gateway, state: &TunnelState| {
                    (gateway.name != target.gateway || state.connected_at > Some(now))
                        && !tried.regions.contains(&gateway.region)
                };
                let serves = |gateway: &Gateway, state: &TunnelState| {
                    is_other(gateway, state)
                        && outgoing.may_fail_over(tries.left() - 1, gateway.region == target.region)
                };
                has_left.set(delivery == Delivery::No || self.tunnels.any_up(among, serves));
                // A connection whose first bytes can't be repeated fails, so that its client opens one on the other path.
                let is_overdue = || {
                    outgoing.opens_connection() && now.elapsed() > self.tunnels.facts().settings.timers().hold
                };
                has_left.get() || (is_overdue() && self.tunnels.any_up(among, is_other))
            };
            let (peer, failover) = (target.tunnel.peer(), Failover(&failover));
            let failed = match ask_gateway(hop, TO_REGION, outgoing, body, tries.left(), peer, failover).await
            {
                Ok(response) => {
                    outgoing.body.release();
                    let now = Instant::now();
                    tries.remote.borrow_mut().succeed(now);
                    match response.status().as_u16() {
                        502..=504 => self.note_error(outgoing, &target.region, true),
                        _ => self.memory.note_success(cluster, &target.region),
                    }
                    tries.spend(tries_used(response.headers(), tries.left()));
                    return Ok(RegionResponse { response, region: target.region });
                }
                Err(failed) => failed,
            };
            tries.spend(failed.tries);
            let answer = failed.answer;
            tries.remote.borrow_mut().fail(answer);
            sent_any |= answer.sent;
            debug!(cluster, region = %target.region, gateway = %target.gateway,
                   hop = %answer.hop, reason = %answer.reason, sent = answer.sent, "a try failed");
            let verdict = outgoing.after(answer.reason, answer.sent, tries);
            if answer.reason.blames_instance() {
                self.note_error(outgoing, &target.region, answer.sent);
            }
            self.note(hop, cluster, &target, answer, verdict, &mut tried);
            last = Some(answer);
            if let RetryDecision::Stop(why) = verdict {
                debug!(cluster, %why, "not tried again");
                break;
            }
        }
        Err(outgoing.or_client(hop, conclusion(hop, last, sent_any)))
    }

    /// Forwards to one region, whatever its health. What becomes of the request says nothing about where others should go.
    ///
    /// # Errors
    /// The answer to give instead.
    pub async fn forward_to(
        &self,
        region: &RegionName,
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<RegionResponse, LocalReply> {
        let hop = self.tunnels.facts().hop;
        let (mut tried, mut last) = (Vec::new(), LocalReply { hop, reason: Reason::NoRegion, sent: false });
        // The caller may fall back to another region for a read.
        let is_read = outgoing.method == MethodClass::Safe;
        let failover = |delivery| delivery == Delivery::No || is_read;
        let held_for = (outgoing.has_one_region.get() && !is_read).then_some(&*outgoing.to);
        self.tunnels.come_up(std::slice::from_ref(region), held_for).await;
        while tries.left() > 0
            && let Some((gateway, tunnel, _)) = self.tunnels.pick(region, &tried, rand::random())
            && let Some(body) = outgoing.body.body()
        {
            tries.remote.borrow_mut().begin(region, tunnel.relay_region(), Instant::now());
            let failed = match ask_gateway(
                hop,
                TO_REGION,
                outgoing,
                body,
                tries.left(),
                tunnel.peer(),
                Failover(&failover),
            )
            .await
            {
                Ok(response) => {
                    tries.remote.borrow_mut().succeed(Instant::now());
                    outgoing.body.release();
                    tries.spend(tries_used(response.headers(), tries.left()));
                    return Ok(RegionResponse { response, region: region.clone() });
                }
                Err(failed) => failed,
            };
            tries.spend(failed.tries);
            tries.remote.borrow_mut().fail(failed.answer);
            tried.push(gateway);
            last = LocalReply { sent: last.sent || failed.answer.sent, ..failed.answer };
            if !may_try_other_gateway(hop, last, outgoing.after(last.reason, last.sent, tries)) {
                break;
            }
        }
        Err(outgoing.or_client(hop, last))
    }

    /// Counts an error against a region, unless the client has broken its request off.
    fn note_error(&self, outgoing: &UpstreamRequest, region: &RegionName, sent: bool) {
        if outgoing.body.source_failed().is_none() {
            let client = sent.then(|| outgoing.error_source());
            self.memory.note_error(&outgoing.to.text, region, client, Instant::now());
        }
    }

    /// Excludes from the next attempts what this one has shown to fail.
    fn note(
        &self,
        own: Hop,
        cluster: &str,
        target: &Target,
        answer: LocalReply,
        verdict: RetryDecision,
        tried: &mut TriedGateways,
    ) {
        tried.gateways.push(target.gateway.clone());
        self.memory.note_failure(cluster, Instant::now());
        if answer.reason == Reason::NoInstance {
            self.memory.note_refusal(cluster, &target.region, Instant::now());
        }
        if !may_try_other_gateway(own, answer, verdict) {
            tried.regions.push(target.region.clone());
        }
    }
}

/// If the gateway itself has failed or is full, another one of the region may serve. Otherwise, it has asked the region's
/// instances. And where the same instance must not get the request twice, another gateway can't know which that is.
fn may_try_other_gateway(
    own: Hop,
    LocalReply { hop, reason, .. }: LocalReply,
    verdict: RetryDecision,
) -> bool {
    let unanswered = matches!(reason, Reason::TunnelLost | Reason::GatewayTimeout);
    let gateway_failed = (hop == own && unanswered)
        || reason == Reason::GatewayFull
        || (hop == Hop::Gateway && reason == Reason::Draining);
    gateway_failed && matches!(verdict, RetryDecision::Again { same_too: true })
}

/// What keeps the request's client in one region: its route, or else its service's algorithm.
fn affinity_of(outgoing: &UpstreamRequest) -> Option<RegionAffinity> {
    outgoing.affinity.as_deref().cloned().or_else(|| {
        let is_by_source = outgoing.to.rules.balance.algorithm == Algorithm::Source;
        let address = is_by_source.then(|| outgoing.field(headers::CLIENT_IP))??;
        Some(RegionAffinity { key: key_of(address), region: None, is_for_write: false })
    })
}

fn conclusion(hop: Hop, last: Option<LocalReply>, sent: bool) -> LocalReply {
    match last {
        None | Some(LocalReply { reason: Reason::NoInstance, .. }) => {
            LocalReply { hop, reason: Reason::NoRegion, sent }
        }
        Some(answer) => LocalReply { sent, ..answer },
    }
}
