//! The state that a VM's host functions work on.

use crate::message::Message;
use crate::plugin::Plugin;
use crate::telemetry::{LogLine, clipped};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use wasmi::{Memory, StoreLimits, TypedFunc};

/// What the proxy knows of a request's client.
#[derive(Debug)]
pub struct ClientInfo {
    /// The property `source.address`.
    pub address: IpAddr,
    /// The property `atoll.user`: whom the edge has authenticated.
    pub user: Option<String>,
}

/// One request. It has all inputs of its callbacks, so that another VM can repeat them.
#[derive(Debug)]
pub(crate) struct StreamState {
    pub(crate) client: ClientInfo,
    pub(crate) request: Message,
    pub(crate) response: Option<Message>,
    /// Since 1970. It stands still during the callbacks of a message.
    pub(crate) time: Duration,
    pub(crate) seed: Option<[u8; 32]>,
    pub(crate) random: Option<Box<StdRng>>,
}

impl StreamState {
    /// The message whose callbacks run.
    pub(crate) fn current(&mut self) -> &mut Message {
        self.response.as_mut().unwrap_or(&mut self.request)
    }
}

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) plugin: Arc<Plugin>,
    pub(crate) limits: StoreLimits,
    pub(crate) memory: Option<Memory>,
    /// Taken out while it runs, so that it can't recurse through the host's stack.
    pub(crate) allocate: Option<TypedFunc<u32, u32>>,
    /// `None` in the root context.
    pub(crate) stream: Option<Box<StreamState>>,
    pub(crate) context_id: u32,
    /// What is left beyond the slice that the store has.
    pub(crate) spare_fuel: u64,
    /// Whether the callback has resumed its own stream.
    pub(crate) has_resumed: bool,
    /// Set while callbacks are repeated: their logs and metrics have been counted.
    pub(crate) is_muted: bool,
    /// SDKs log the message of a panic before they trap.
    pub(crate) last_error: Option<String>,
}

pub(crate) fn wall_clock() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl Host {
    pub(crate) fn time(&self) -> Duration {
        self.stream.as_ref().map_or_else(wall_clock, |stream| stream.time)
    }

    pub(crate) fn log(&mut self, level: u32, text: &[u8]) {
        let level = match level {
            0 | 1 => return,
            2 => "info",
            3 => "warn",
            _ => "error",
        };
        let line = LogLine { at_ms: self.time().as_millis() as u64, level, text: clipped(text) };
        if level == "error" {
            self.last_error = Some(line.text.clone());
        }
        if !self.is_muted {
            self.plugin.telemetry.log(line);
        }
    }

    pub(crate) fn fill_random(&mut self, bytes: &mut [u8]) {
        let Some(stream) = &mut self.stream else { return rand::fill(bytes) };
        let seed = *stream.seed.get_or_insert_with(rand::random);
        stream.random.get_or_insert_with(|| Box::new(StdRng::from_seed(seed))).fill(bytes);
    }

    /// The segments of a path are separated by NUL. Names and encodings are those of Envoy's attributes.
    pub(crate) fn property(&self, path: &[u8]) -> Option<Vec<u8>> {
        let path = str::from_utf8(path).ok()?.trim_end_matches('\0');
        let (stream, plugin) = (self.stream.as_deref(), &self.plugin);
        let header = |name: &str| stream?.request.get(name.as_bytes(), plugin.access);
        let part_of_path = |index| {
            Some(header(":path")?.splitn(2, |byte| *byte == b'?').nth(index).unwrap_or_default().to_vec())
        };
        match path.split_once('\0').unwrap_or((path, "")) {
            ("plugin_name", "") => Some(plugin.name.clone().into()),
            ("plugin_root_id" | "plugin_vm_id", "") => Some(Vec::new()),
            ("secrets", name) => plugin.secrets.get(name).cloned().map(Into::into),
            ("request", name @ ("path" | "method" | "scheme")) => header(&format!(":{name}")),
            ("request", "url_path") => part_of_path(0),
            ("request", "query") => part_of_path(1),
            ("request", "host") => header(":authority"),
            ("request", "id") => header("x-request-id"),
            ("source", "address") => {
                Some(std::net::SocketAddr::new(stream?.client.address, 0).to_string().into())
            }
            ("atoll", "user") => stream?.client.user.clone().map(Into::into),
            _ => None,
        }
    }
}
