//! Streams to instances. Control asks the host over its connection, and the host calls back with the stream, so that
//! hosts need no open port for it.

use super::{AskError, AttachedNodes, lock};
use atoll_model::{InstanceId, NodeName, ObjectId};
use atoll_streams::{LinkReceiver, LinkSender};
use atoll_wire::node::{OpenStream, control_message::Ask, node_message::Answer, open_stream::To};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a host may take to start a command or to reach a port, and then to call back.
const OPEN_WAIT: Duration = Duration::from_secs(10);

/// Control's end of a stream.
pub(crate) type Link = (LinkSender, LinkReceiver);

/// A stream that a host was asked to open.
#[derive(Debug)]
pub(super) struct ExpectedStream {
    host: NodeName,
    arrived: oneshot::Sender<Link>,
}

/// Forgets the ticket when nobody waits for its stream any more.
struct Ticket<'a>(&'a AttachedNodes, u64);

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).expected.remove(&self.1);
    }
}

impl AttachedNodes {
    /// Asks a host for a stream to one of its instances.
    pub(crate) async fn open_stream(
        &self,
        host: &NodeName,
        instance: &InstanceId,
        to: To,
    ) -> Result<Link, AskError> {
        self.open(host, instance.to_string(), to).await
    }

    /// Asks a host for a stream about its copy of some volumes.
    pub(crate) async fn open_volume_stream(&self, host: &NodeName, set: &ObjectId) -> Result<Link, AskError> {
        self.open(host, String::new(), To::Volumes(set.to_string())).await
    }

    /// Asks a host for the bytes of an archive of retained data.
    pub(crate) async fn open_retained_data(&self, host: &NodeName, id: String) -> Result<Link, AskError> {
        self.open(host, String::new(), To::RetainedData(id)).await
    }

    async fn open(&self, host: &NodeName, instance: String, to: To) -> Result<Link, AskError> {
        let (arrived, arriving) = oneshot::channel();
        let ticket = Ticket(self, rand::random());
        lock(&self.0).expected.insert(ticket.1, ExpectedStream { host: host.clone(), arrived });
        let question = OpenStream { ticket: ticket.1, instance, to: Some(to) };
        let mut answers = self.ask(host, Ask::OpenStream(question))?;
        let answer = tokio::time::timeout(OPEN_WAIT, answers.next()).await.map_err(|_| AskError::Timeout)?;
        match answer.ok_or(AskError::Gone)?.answer {
            Some(Answer::Serve(answer)) if answer.serves => {}
            Some(Answer::Serve(answer)) => return Err(AskError::Node(answer.why_not)),
            Some(Answer::Error(why)) => return Err(AskError::said(host, why)),
            _ => return Err(AskError::Gone),
        }
        let link = tokio::time::timeout(OPEN_WAIT, arriving).await.map_err(|_| AskError::Timeout)?;
        link.map_err(|_| AskError::Gone)
    }

    /// Hands a stream over to whoever waits for it. Returns false if nobody does.
    pub(crate) fn deliver_stream(&self, host: &NodeName, ticket: u64, link: Link) -> bool {
        let mut lines = lock(&self.0);
        // A ticket is for the host that got it.
        if lines.expected.get(&ticket).is_none_or(|expected| expected.host != *host) {
            return false;
        }
        lines.expected.remove(&ticket).is_some_and(|expected| expected.arrived.send(link).is_ok())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::super::UNKNOWN;
    use super::*;
    use atoll_wire::node::{InstancePort, NodeMessage, ServeAnswer, StreamPiece};
    use tokio::sync::mpsc;

    fn link() -> Link {
        let nothing = futures_util::stream::pending::<Result<StreamPiece, ()>>();
        atoll_streams::link(nothing, mpsc::channel(1).0)
    }

    #[tokio::test]
    async fn only_the_asked_host_can_bring_the_stream() {
        let attached = AttachedNodes::default();
        let host: NodeName = "fra1-host".parse().unwrap();
        let (end, mut asked) = attached.attach(host.clone());
        let to = To::Port(InstancePort::default());
        let instance = InstanceId::from_parts(1, 1);
        let opening = attached.open_stream(&host, &instance, to.clone());
        let answering = async {
            let message = asked.recv().await.unwrap().unwrap();
            let Some(Ask::OpenStream(question)) = message.ask else { panic!("another question") };
            let ok = Answer::Serve(ServeAnswer { serves: true, why_not: String::new() });
            end.deliver(NodeMessage { id: message.id, answer: Some(ok), last: true });
            assert!(!attached.deliver_stream(&"was1-host".parse().unwrap(), question.ticket, link()));
            assert!(attached.deliver_stream(&host, question.ticket, link()));
            assert!(!attached.deliver_stream(&host, question.ticket, link()), "it is used up");
        };
        assert!(tokio::join!(opening, answering).0.is_ok());

        let opening = attached.open_stream(&host, &instance, to);
        let answering = async {
            let id = asked.recv().await.unwrap().unwrap().id;
            end.deliver(NodeMessage { id, answer: Some(Answer::Error(UNKNOWN.to_owned())), last: true });
        };
        assert_eq!(tokio::join!(opening, answering).0.err(), Some(AskError::TooOld(host)));
        assert!(lock(&attached.0).expected.is_empty());
    }
}
