//! The etcd that control nodes run themselves, once there are several of them and `control.store` names none.
//!
//! Each runs the real program as its child. etcd listens only on unix sockets in its folder, and finds its peers at
//! sockets there too. Behind those, [`tunnel`] carries the bytes to the other control nodes, by mTLS and wherever gossip
//! says that they are. The leader decides who is a member ([`upkeep`]), and publishes the [`Roster`], which all follow
//! ([`node`]).

mod node;
mod plan;
mod process;
mod roster;
mod tunnel;
mod upkeep;

pub(crate) use node::EtcdNode;
pub(crate) use process::EtcdCopy;
pub use process::{ProgramError, check_program};
pub use roster::has_store;
pub(crate) use roster::{FOLDER, ROSTER_FILE, Roster, store_url};
pub(crate) use upkeep::EtcdUpkeep;
