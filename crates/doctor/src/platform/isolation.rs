//! Judges whether a host gives its instances networks of their own.

use crate::{Check, Finding};
use atoll_wire::node::HostNetwork;
use atoll_wire::node::host_network::Mode;

const SHARED: &str =
    "instances reach each other's ports, can bypass `egress`, and have no names such as `db`";

pub(super) fn examine(host: &str, network: &HostNetwork, by_default: bool) -> Finding {
    match network.mode() {
        Mode::Shared => Check::Isolation.ok(host, "`host.network` is \"shared\": instances are not isolated"),
        Mode::Auto if !network.unavailable.is_empty() => Check::Isolation.warning(
            host,
            &format!("it can't isolate networks ({}), so {SHARED}", network.unavailable),
            "remove the cause (run it as root, or allow unprivileged user namespaces; the kernel needs nft_tproxy, nft_log \
             and nfnetlink_log), or accept it with `host.network = \"shared\"` (`atoll dev --no-isolate`)",
        ),
        Mode::Auto if !by_default => Check::Isolation.warning(
            host,
            &format!("the platform is older than private networks, so {SHARED}"),
            "allow the private networks that apps use with `host.egress_networks`, set `host.network = \"isolated\"` \
             (`atoll dev --isolate`), restart the node, and run `atoll restart` for each app; \"shared\" keeps it as it is",
        ),
        Mode::Auto | Mode::Isolated => Check::Isolation.pass(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity;

    #[test]
    fn it_warns_unless_instances_are_isolated_or_the_operator_has_decided() {
        let warns = |mode: Mode, unavailable: &str, by_default| {
            let network = HostNetwork { mode: mode.into(), unavailable: unavailable.to_owned() };
            examine("h", &network, by_default).severity == Severity::Warning
        };
        assert!(warns(Mode::Auto, "", false) && warns(Mode::Auto, "no nftables", true));
        assert!(
            !warns(Mode::Auto, "", true)
                && !warns(Mode::Isolated, "", false)
                && !warns(Mode::Shared, "", true)
        );
    }
}
