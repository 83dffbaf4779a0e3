//! Counts the database commands that the instance answers, by caller.

use atoll_model::AppProtocol;
use atoll_protocols::database::{Completion, Observer, Outcome, Sender};
use atoll_proxy::{Body, BodyError};
use atoll_stats::Tally;
use atoll_wire::stats::{EndpointStats, LinkStats, RouteStats};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Instant;

/// Most commands in one status, which bounds its size. Further callers wait for the next one.
const REPORTED_MAX: usize = 512;

/// By command. Their names are from a fixed list.
type Tallies = Rc<RefCell<Vec<(&'static str, Tally)>>>;

/// The commands since the last status. Only authorized callers get an entry.
#[derive(Debug, Default)]
pub(crate) struct CommandTable {
    callers: RefCell<BTreeMap<String, (AppProtocol, Tallies)>>,
}

impl CommandTable {
    /// Begins to watch a connection. `caller` is empty for clients of the edges.
    pub(crate) fn tap(&self, protocol: AppProtocol, caller: String) -> CommandTap {
        let mut callers = self.callers.borrow_mut();
        let (_, tallies) = callers.entry(caller).or_insert_with(|| (protocol, Tallies::default()));
        CommandTap { observer: Rc::new(RefCell::new(Observer::new(protocol))), tallies: Rc::clone(tallies) }
    }

    /// Takes the counts out. The host names the service and the region.
    pub(super) fn take(&self) -> Vec<LinkStats> {
        let mut callers = self.callers.borrow_mut();
        let (mut links, mut reported) = (Vec::new(), 0);
        let first = rand::random_range(0..=callers.len());
        for (caller, (protocol, tallies)) in callers.iter().cycle().skip(first).take(callers.len()) {
            if reported < REPORTED_MAX && !tallies.borrow().is_empty() {
                reported += tallies.borrow().len();
                links.push(link(caller, *protocol, tallies.take()));
            }
        }
        callers.retain(|_, (_, tallies)| Rc::strong_count(tallies) > 1 || !tallies.borrow().is_empty());
        links
    }
}

fn link(caller: &str, protocol: AppProtocol, tallies: Vec<(&'static str, Tally)>) -> LinkStats {
    let rows = tallies.into_iter().map(|(command, tally)| {
        let route =
            RouteStats { region: String::new(), route: command.to_owned(), tally: Some((&tally).into()) };
        let endpoint = EndpointStats {
            method: protocol.method().to_owned(),
            path: format!("/{command}"),
            tally: route.tally.clone(),
        };
        (route, endpoint)
    });
    let (routes, endpoints) = rows.unzip();
    LinkStats { caller: caller.to_owned(), routes, endpoints, ..LinkStats::default() }
}

/// Watches both directions of one connection.
#[derive(Debug, Clone)]
pub(crate) struct CommandTap {
    observer: Rc<RefCell<Observer>>,
    tallies: Tallies,
}

impl CommandTap {
    /// Watches the bytes of a body as they pass.
    pub(crate) fn attach(&self, sender: Sender, body: &mut Body) {
        *body = Body::boxed(TappedBody { inner: std::mem::take(body), sender, tap: self.clone() });
    }

    fn count(&self, Completion { command, outcome, took, count }: Completion) {
        let mut tallies = self.tallies.borrow_mut();
        let index = tallies.iter().position(|(known, _)| *known == command).unwrap_or_else(|| {
            tallies.push((command, Tally::default()));
            tallies.len() - 1
        });
        let status = match outcome {
            Outcome::Success => 200,
            Outcome::ClientError => 400,
            Outcome::ServerError => 500,
        };
        tallies[index].1.count_many(status, took, count.into());
    }
}

struct TappedBody {
    inner: Body,
    sender: Sender,
    tap: CommandTap,
}

impl HttpBody for TappedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { inner, sender, tap } = self.get_mut();
        let polled = Pin::new(inner).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            tap.observer.borrow_mut().observe(*sender, data, Instant::now(), &mut |done| tap.count(done));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}
