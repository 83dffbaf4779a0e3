//! The announcer's network interfaces. A routing daemon announces the addresses that it finds there.

use crate::{Announcement, SharedAddress};
use futures_util::{FutureExt, TryStreamExt};
use ipnet::IpNet;
use rtnetlink::packet_core::ErrorMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::{AddressMessageBuilder, Error, Handle, LinkBridge, LinkDummy, LinkUnspec};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use tokio_util::task::AbortOnDropHandle;

/// Has every anycast address for as long as the edge has it, so that open connections outlive the route.
const HOME: &str = "anycast-home";
/// Has the addresses to announce by ordinary routes.
const ANNOUNCED: &str = "anycast";
/// Has those to announce as a backup.
const BACKUP: &str = "anycast-backup";

/// Lifetime of an announced address, in seconds. The kernel removes it then, unless the announcer has renewed it.
const LIFETIME_S: u32 = 2;
/// Maximum attempts to get a complete list of addresses.
const DUMP_ATTEMPTS: u32 = 10;

/// The interfaces can't be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// There is no way to talk to the kernel.
    #[error("cannot open a netlink socket")]
    Socket(#[source] io::Error),
    /// This machine lacks an address that it should have.
    #[error("this machine does not have {0}, which is in `anycast.site_addresses`")]
    NotHere(IpAddr),
    /// The kernel has refused a change.
    #[error("cannot {what}: {cause}{}", remedy(.cause))]
    Refused {
        /// What was to be done.
        what: String,
        /// Why the kernel did not do it.
        cause: io::Error,
    },
}

fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => {
            "; give it the capability CAP_NET_ADMIN, as the unit atoll-anycast does"
        }
        _ => "",
    }
}

fn refused(what: impl Into<String>) -> impl FnOnce(Error) -> KernelError {
    |error| {
        let cause = match &error {
            Error::NetlinkError(refusal) => refusal.to_io(),
            other => io::Error::other(other.to_string()),
        };
        KernelError::Refused { what: what.into(), cause }
    }
}

/// Whether the kernel has refused with this error.
fn is(error: &Error, kind: io::ErrorKind) -> bool {
    matches!(error, Error::NetlinkError(refusal) if ErrorMessage::to_io(refusal).kind() == kind)
}

/// Holds addresses on the announcer's interfaces.
#[derive(Debug)]
pub(crate) struct Kernel {
    handle: Handle,
    announced: u32,
    backup: u32,
    _connection: AbortOnDropHandle<()>,
}

impl Kernel {
    /// Makes the interfaces that are missing, and gives the machine these anycast addresses and no others.
    pub(crate) async fn open(addresses: &[SharedAddress]) -> Result<Self, KernelError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(KernelError::Socket)?;
        let connection = AbortOnDropHandle::new(tokio::spawn(connection.map(drop)));
        let home = interface(&handle, HOME).await?;
        let announced = interface(&handle, ANNOUNCED).await?;
        let backup = interface(&handle, BACKUP).await?;
        let kernel = Self { handle, announced, backup, _connection: connection };
        let wanted: BTreeSet<_> =
            addresses.iter().map(|address| SharedAddress::new(address.ip().into())).collect();
        for gone in kernel.addresses(home).await?.difference(&wanted) {
            kernel.remove(home, *gone).await?;
        }
        for address in wanted {
            kernel.add(home, address, None).await?;
        }
        Ok(kernel)
    }

    /// Reads what an earlier announcer has left.
    pub(crate) async fn held(&self) -> Result<BTreeMap<SharedAddress, Announcement>, KernelError> {
        let backup =
            self.addresses(self.backup).await?.into_iter().map(|address| (address, Announcement::Backup));
        let announced = self.addresses(self.announced).await?;
        Ok(backup.chain(announced.into_iter().map(|address| (address, Announcement::Announced))).collect())
    }

    /// Holds an address for the next two seconds.
    pub(crate) async fn hold(&self, address: SharedAddress, how: Announcement) -> Result<(), KernelError> {
        match self.interface_for(how) {
            Some(interface) => self.add(interface, address, Some(LIFETIME_S)).await,
            None => Ok(()),
        }
    }

    /// Ends the announcement at once.
    pub(crate) async fn release(&self, address: SharedAddress, how: Announcement) -> Result<(), KernelError> {
        match self.interface_for(how) {
            Some(interface) => self.remove(interface, address).await,
            None => Ok(()),
        }
    }

    /// Finds the interface that has this address.
    pub(crate) async fn interface_with(&self, ip: IpAddr) -> Result<Option<String>, KernelError> {
        let failed = "look for the interface of `anycast.site_addresses`";
        let all = self.all_addresses().await.map_err(refused(failed))?;
        let wanted = [AddressAttribute::Address(ip), AddressAttribute::Local(ip)];
        let found = all.iter().find(|message| message.attributes.iter().any(|one| wanted.contains(one)));
        let Some(address) = found else { return Ok(None) };
        let request = self.handle.link().dump().match_ifindex(address.header.index);
        let links: Vec<LinkMessage> = request.execute().try_collect().await.map_err(refused(failed))?;
        Ok(links.iter().flat_map(|link| &link.attributes).find_map(|attribute| match attribute {
            LinkAttribute::IfName(name) => Some(name.clone()),
            _ => None,
        }))
    }

    const fn interface_for(&self, how: Announcement) -> Option<u32> {
        match how {
            Announcement::Withdrawn => None,
            Announcement::Backup => Some(self.backup),
            Announcement::Announced => Some(self.announced),
        }
    }

    async fn add(
        &self,
        interface: u32,
        address: SharedAddress,
        lifetime_s: Option<u32>,
    ) -> Result<(), KernelError> {
        // The machine shares the address on purpose, and has no route to the rest of a prefix.
        let alone = address.prefix_len() == SharedAddress::new(address.ip().into()).prefix_len();
        let route = if alone { AddressFlags::empty() } else { AddressFlags::NoPrefixRoute };
        let mut message = AddressMessageBuilder::<IpAddr>::new()
            .ifindex(interface)
            .address(address.ip(), address.prefix_len())
            .flags(AddressFlags::NoDad | route);
        if let Some(lifetime) = lifetime_s {
            message = message.lifetimes(lifetime, lifetime);
        }
        let request = self.handle.address().replace(message.build());
        request.execute().await.map_err(refused(format!("add the address {address}")))
    }

    async fn remove(&self, interface: u32, address: SharedAddress) -> Result<(), KernelError> {
        let mut message = AddressMessage::default();
        message.header.family = if address.ip().is_ipv4() {
            rtnetlink::packet_route::AddressFamily::Inet
        } else {
            rtnetlink::packet_route::AddressFamily::Inet6
        };
        message.header.prefix_len = address.prefix_len();
        message.header.index = interface;
        message.attributes.push(AddressAttribute::Local(address.ip()));
        match self.handle.address().del(message).execute().await {
            // It had expired.
            Err(error) if is(&error, io::ErrorKind::AddrNotAvailable) => Ok(()),
            done => done.map_err(refused(format!("remove the address {address}"))),
        }
    }

    /// Lists the machine's addresses. The kernel marks a list as incomplete if one changes meanwhile.
    async fn all_addresses(&self) -> Result<Vec<AddressMessage>, Error> {
        let dump = || self.handle.address().dump().execute().try_collect();
        for _ in 1..DUMP_ATTEMPTS {
            match dump().await {
                Err(Error::IncompleteDump) => {}
                listed => return listed,
            }
        }
        dump().await
    }

    async fn addresses(&self, interface: u32) -> Result<BTreeSet<SharedAddress>, KernelError> {
        let mut found = self.all_addresses().await.map_err(refused("read the addresses of an interface"))?;
        found.retain(|message| message.header.index == interface);
        let shared = |message: AddressMessage| {
            let ip = message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Address(ip) | AddressAttribute::Local(ip) => Some(*ip),
                _ => None,
            })?;
            let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
            let net = IpNet::new(ip, message.header.prefix_len).ok()?;
            (!is_link_local).then(|| SharedAddress::new(net))
        };
        Ok(found.into_iter().filter_map(shared).collect())
    }
}

/// Finds or makes an interface, and returns its index.
async fn interface(handle: &Handle, name: &str) -> Result<u32, KernelError> {
    let index = match find(handle, name).await? {
        Some(index) => index,
        None => {
            if let Err(error) = handle.link().add(LinkDummy::new(name).build()).execute().await {
                // Kernels without the module `dummy` have bridges all the same.
                let bridge = handle.link().add(LinkBridge::new(name).build()).execute().await;
                bridge.map_err(|_| refused(format!("make the network interface {name}"))(error))?;
            }
            let lost = || KernelError::Refused {
                what: format!("find the network interface {name}"),
                cause: io::ErrorKind::NotFound.into(),
            };
            find(handle, name).await?.ok_or_else(lost)?
        }
    };
    let up = handle.link().set(LinkUnspec::new_with_ifindex(index).up().build());
    up.execute().await.map_err(refused(format!("turn on the network interface {name}")))?;
    Ok(index)
}

async fn find(handle: &Handle, name: &str) -> Result<Option<u32>, KernelError> {
    let found: Result<Vec<LinkMessage>, Error> =
        handle.link().dump().match_name(name).execute().try_collect().await;
    match found {
        Ok(links) => Ok(links.first().map(|link| link.header.index)),
        Err(Error::NetlinkError(refusal)) if refusal.to_io().raw_os_error() == Some(ENODEV) => Ok(None),
        Err(error) => Err(refused(format!("look for the network interface {name}"))(error)),
    }
}

/// "No such device", errno(3).
const ENODEV: i32 = 19;
