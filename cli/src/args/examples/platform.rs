//! The examples of the operator's commands.

pub(in crate::args) const SETUP: &str = "\
Examples:
  atoll setup --zone apps.example.com                    on the server, as root
  atoll setup root@192.0.2.1 --zone apps.example.com     from your machine, over ssh
  atoll setup --zone apps.example.com --region fra --dry-run
  atoll setup --zone apps.example.com --backups s3://acme --s3-credentials s3.ini
  atoll setup root@192.0.2.7 --restore s3://acme --s3-credentials s3.ini --recovery-key key.txt

The server needs systemd. Running the command again continues where it stopped, and changes nothing else.";

pub(in crate::args) const JOIN: &str = "\
Examples:
  atoll join atl1.…                                      on the server, as root
  atoll join atl1.… --label tier=gold --dry-run

`atoll nodes add` prints the token, which decides the roles and the region.";

pub(in crate::args) const UPGRADE: &str = "\
Examples:
  atoll upgrade target/package/atoll_0.3.0_amd64.deb
  atoll upgrade ./atoll --sha256 9f86d081… --user admin
  atoll upgrade atoll.deb --ssh sin1-a=admin@sin.example.com --dry-run

Servers are reached by ssh. A node that does not become healthy gets its earlier version back, and the upgrade stops.";

pub(in crate::args) const UNINSTALL: &str = "\
Examples:
  atoll uninstall --dry-run
  atoll uninstall

On a platform with several servers, run `atoll drain NODE` and `atoll nodes remove NODE` first.";

pub(in crate::args) const NODE: &str = "\
Examples:
  atoll node --config /etc/atoll/edge.toml
  atoll node --config /etc/atoll/edge.toml --check    check that it could start, and exit

docs/reference/node-configuration.md lists the configuration's keys. SIGTERM drains and stops the node. SIGHUP reloads
the file.";

pub(in crate::args) const ANYCAST: &str = "\
Examples:
  atoll anycast --config /etc/atoll/edge.toml

It runs beside the edge's `atoll node`, with the capability CAP_NET_ADMIN. A routing daemon such as BIRD
announces what it finds on the network interfaces `anycast` and `anycast-backup`: see docs/operate/anycast.md.
`atoll sites` shows what each edge announces.";

pub(in crate::args) const CONTROL: &str = "\
Examples:
  atoll control backup /backup/control.age --config /etc/atoll/control.toml
  atoll control backup - --config /etc/atoll/control.toml --recipient age1… | ssh other 'cat > control.age'
  atoll control restore /backup/control.age --config /etc/atoll/control.toml --dry-run
  atoll control restore /backup/control.age --config /etc/atoll/control.toml

The node may run during a backup, and must be stopped for a restore. The program `age` opens the file too.";

pub(in crate::args) const NODES: &str = "\
Examples:
  atoll nodes
  atoll nodes add root@203.0.113.7 --region was --control
  atoll nodes add --region was          print the command to run on the server
  atoll nodes add --region was --wait   the same, and test the server once it has joined
  atoll nodes remove ber1-host          ask for confirmation; drain a working node first
  atoll nodes remove ber1-host --yes    don't ask for confirmation, for scripts

States:
  alive      works
  draining   is stopping, or has not received the drain yet
  drained    takes no new work (`atoll drain`)
  conflict   two machines run with this node's identity
  degraded   could not start one of its roles; `atoll doctor` says why
  stale      has not applied the latest state from control
  detached   other nodes see it, but it is not connected to control
  gone       no other node sees it
  removed    cut off; must join again to come back";

pub(in crate::args) const REGIONS: &str = "\
Examples:
  atoll regions
  atoll regions -o json | jq -r '.[] | select(.ready) | .region'";

pub(in crate::args) const SITES: &str = "\
Examples:
  atoll sites
  atoll sites -o json | jq '.[] | select(.health != \"healthy\")'

Health:
  healthy    every node is alive
  degraded   some nodes are not alive
  drained    every node is drained
  gone       every node is gone
  empty      the site has no nodes";

pub(in crate::args) const REBALANCE: &str = "\
Examples:
  atoll rebalance --dry-run     show the first moves
  atoll rebalance               move instances until the hosts of each region are even";

pub(in crate::args) const DRAIN: &str = "\
Examples:
  atoll drain ber1-host         move its instances to other hosts; return once it can be stopped
  atoll drain ber1-host --move-volumes
  atoll drain fra               drain every node of the region, including nodes that join later
  atoll drain fra --off         end the drain
  atoll drain                   show what is drained, and the progress

A drained gateway gets no requests from edges while another gateway serves. A drained edge is removed from
DNS if the platform manages the records; otherwise the command names the addresses to remove.
A drained host gets no instances; those it has stay if the region has no other host, and those with
volumes unless you add --move-volumes. A drain survives restarts of the node and of control.
Exit code 5 means that the command timed out; the drain continues.";

pub(in crate::args) const GOSSIP: &str = "\
Examples:
  atoll gossip                       show the first site, failed records, and nodes that misbehave
  atoll gossip stage --first was1    try changes at was1 before the other sites get them
  atoll gossip stage --off           give changes to all sites at once
  atoll gossip confirm               apply everywhere what was stopped or held";

pub(in crate::args) const HELD: &str = "\
Examples:
  atoll held                    show what nodes still have but control's store no longer has
  atoll held confirm 34         remove these 34 records everywhere";

pub(in crate::args) const TOKENS: &str = "\
Examples:
  atoll tokens create --role edge --site fra1 --ttl 1h > token
  atoll tokens create --role host,gateway --site ber2 --region fra --node ber2-a
  atoll tokens list
  atoll tokens revoke 9efca2818722743c
  atoll tokens api create ci --role deploy --ttl 90d";

pub(in crate::args) const ORGS: &str = "\
Examples:
  atoll orgs create acme
  atoll tokens api create alice --role admin --org acme
  atoll orgs list
  atoll orgs quota acme --apps 10 --instances 40 --requests 1000/s
  atoll orgs quota              show what your organization may have, and what it uses
  atoll orgs suspend acme       stop its apps until `atoll orgs resume acme`
  atoll orgs remove acme        delete its apps first";

pub(in crate::args) const PLATFORM: &str = "\
Examples:
  atoll platform get
  atoll platform set alerts.webhook=https://chat.example.com/hooks/abc
  atoll platform set backups.s3.bucket=atoll backups.s3.credentials_file=keys.ini
  atoll platform set -f oidc.toml
  atoll platform unset alerts.webhook
  atoll platform backup
  atoll platform recover --map-region was=fra

Control checks a change, stores it, and applies it by a hot restart of the leader. A stored section
replaces that section of each node's file.";

pub(in crate::args) const ALERTS: &str = "\
Examples:
  atoll alerts
  atoll alerts test

`atoll platform set alerts.webhook=URL` names a receiver. Mail is set in each control node's file:
  [control.alerts]
  mail_command = [\"msmtp\", \"ops@example.com\"]";

pub(in crate::args) const CA: &str = "\
Examples:
  atoll ca status
  atoll ca check                       tries every certificate by a new handshake
  atoll ca rotate-intermediate
  atoll ca rotate-root start
  atoll ca roots --pin                 after a rotation, for each context
  atoll ca revoke --service shop/web";

pub(in crate::args) const CA_ROTATE_ROOT: &str = "\
Examples:
  atoll ca rotate-root start
  atoll ca rotate-root switch
  atoll ca rotate-root abort                      at any time before `finish`
  atoll ca rotate-root finish --without fra1-b    this node catches up when it is back

`switch` and `finish` are refused until all nodes have followed the step before; `atoll ca status` shows who has not.";

pub(in crate::args) const CA_REVOKE: &str = "\
Examples:
  atoll ca revoke --service shop/web           its hosts get new certificates first
  atoll ca revoke --service acme/shop/web      of another organization
  atoll ca revoke --node fra1-b                a stolen machine, and the services on it

Connections that were opened with a revoked certificate are cut, with the requests on them.";
