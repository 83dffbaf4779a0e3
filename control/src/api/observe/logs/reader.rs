//! Reads lines from the hosts, no faster than the client takes them.

use super::LogQuery;
use super::merge::Merge;
use crate::api::{Api, auth};
use crate::state::attach::{Answers, AskError};
use crate::state::caller::Caller;
use crate::state::store::objects::{Kill, Placement};
use atoll_model::{ClusterName, InstanceId};
use atoll_process::fair_share::FairPermit;
use atoll_wire::node::{LogLine, LogLines, NodeMessage, ReadLogs, node_message::Answer};
use axum::response::sse::Event;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};

/// Maximum instances of one stream. Each one buffers up to about 100 KiB of lines.
const INSTANCES_MAX: usize = 128;
/// Maximum wait for a host's next answer when the stream does not follow.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How often a following stream looks for new instances: a deploy replaces them.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Lines to read of an instance that started after the stream: all of them, up to this many.
const TAIL_OF_NEW: u32 = 10_000;

/// An event for the client.
#[derive(Debug)]
pub(super) struct LogEvent {
    name: &'static str,
    fields: Value,
}

impl LogEvent {
    pub(super) fn event(&self) -> Event {
        Event::default().event(self.name).data(self.fields.to_string())
    }
}

/// The reading state of an instance.
#[derive(Debug)]
struct InstanceReader {
    placement: Placement,
    state: State,
    /// How many earlier lines are asked for, until there is a `position`.
    tail: u32,
    /// The position after its last line, where reading resumes.
    position: Option<u64>,
    /// Failed attempts in a row.
    failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Read,
    /// The host can't be asked at the moment.
    Away,
    /// The instance has no more lines.
    Over,
}

/// The result of waiting for an answer.
enum ReadEvent {
    Answer(Box<NodeMessage>),
    LineBroke,
    Nothing,
}

type PendingAnswer = BoxFuture<'static, (InstanceId, Answers, ReadEvent)>;

/// A stream of the instances' output.
pub(super) struct Reader {
    api: Api,
    caller: Caller,
    asked: LogQuery,
    met: BTreeMap<InstanceId, InstanceReader>,
    /// Those of them that were removed before the stream began.
    retired: BTreeSet<InstanceId>,
    merge: Merge,
    asking: FuturesUnordered<PendingAnswer>,
    /// Open answers of instances whose lines still wait in `merge`.
    idle: BTreeMap<InstanceId, Answers>,
    ready: VecDeque<LogEvent>,
    /// Kills of instances that are gone, to be told among the past lines.
    kills: VecDeque<(ClusterName, Kill)>,
    look: Interval,
    ended: bool,
    _place: FairPermit,
}

impl Reader {
    pub(super) fn start(api: Api, caller: Caller, asked: LogQuery, place: FairPermit) -> Self {
        let mut look = interval(LOOK_EVERY);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        look.reset();
        let (mut placements, mut retired, mut kills) =
            (asked.placements(&api), asked.retired(&api), asked.kills(&api));
        let unread =
            retired.split_off(retired.len().min(INSTANCES_MAX.saturating_sub(placements.len()))).len();
        kills.retain(|(_, kill)| retired.iter().all(|placement| placement.instance != kill.instance));
        let mut reader = Self {
            kills: kills.into(),
            retired: retired.iter().map(|placement| placement.instance.clone()).collect(),
            api,
            caller,
            asked,
            met: BTreeMap::new(),
            merge: Merge::default(),
            asking: FuturesUnordered::new(),
            idle: BTreeMap::new(),
            ready: VecDeque::new(),
            look,
            ended: false,
            _place: place,
        };
        if reader.asked.follow {
            // No later line may come to take them along.
            reader.tell_kills(u64::MAX);
        }
        if unread > 0 {
            let detail = format!(
                "{unread} replaced instances are not read; narrow them by app, service, region or time"
            );
            reader.ready.push_back(LogEvent { name: "unavailable", fields: json!({ "detail": detail }) });
        }
        placements.extend(retired);
        if placements.len() > INSTANCES_MAX {
            let detail = format!(
                "there are {} instances, of which {INSTANCES_MAX} are read; narrow them by app, service or region",
                placements.len()
            );
            reader.ready.push_back(LogEvent { name: "error", fields: json!({ "detail": detail }) });
        }
        for placement in placements.into_iter().take(INSTANCES_MAX) {
            reader.meet(placement, reader.asked.tail, true);
        }
        reader
    }

    /// Returns the next event; `None` at the end.
    pub(super) async fn next(&mut self) -> Option<LogEvent> {
        loop {
            if let Some(said) = self.ready.pop_front() {
                return Some(said);
            }
            if let Some((instance, line)) = self.merge.next() {
                self.tell_kills(line.at_ms);
                let place = self.ready.len();
                let line = self.line(&instance, line);
                self.ready.insert(place, line);
                continue;
            }
            if self.ended {
                return None;
            }
            if self.is_over() {
                self.ended = true;
                self.tell_kills(u64::MAX);
                self.ready
                    .push_back(LogEvent { name: "end", fields: json!({ "instances": self.met.len() }) });
                continue;
            }
            tokio::select! {
                Some((instance, answers, heard)) = self.asking.next() => self.take(instance, answers, heard),
                _ = self.look.tick(), if self.asked.follow => self.look_again(),
            }
        }
    }

    fn tell_kills(&mut self, until_ms: u64) {
        while let Some((cluster, kill)) = self.kills.pop_front_if(|(_, kill)| kill.at_ms <= until_ms) {
            let fields = json!({
                "instance": kill.instance, "app": cluster.app, "service": cluster.service, "region": kill.region,
                "at_ms": kill.at_ms, "line": kill.log_line(),
            });
            self.ready.push_back(LogEvent { name: "line", fields });
        }
    }

    /// Whether the stream is complete. A stream that follows a single instance ends with it; other followers continue.
    fn is_over(&self) -> bool {
        let quiet = self.asking.is_empty() && self.idle.is_empty();
        match (self.asked.follow, &self.asked.instance) {
            (false, _) => quiet,
            (true, None) => false,
            (true, Some(_)) => quiet && self.met.values().all(|met| met.state == State::Over),
        }
    }

    fn line(&mut self, instance: &InstanceId, line: LogLine) -> LogEvent {
        let mut fields = self.who(instance);
        if line.at_ms > 0 {
            fields.insert("at_ms".to_owned(), line.at_ms.into());
        }
        fields.insert("position".to_owned(), line.position.into());
        fields.insert("line".to_owned(), line.text.into());
        if line.cut {
            fields.insert("cut".to_owned(), true.into());
        }
        if let Some(met) = self.met.get_mut(instance) {
            met.position = Some(line.position);
        }
        if !self.merge.has(instance) {
            match self.idle.remove(instance) {
                Some(answers) => self.ask(instance.clone(), answers),
                None => self.finish(instance),
            }
        }
        LogEvent { name: "line", fields: fields.into() }
    }

    /// Starts to read an instance.
    fn meet(&mut self, placement: Placement, tail: u32, past: bool) {
        let instance = placement.instance.clone();
        let position = self.met.get(&instance).and_then(|met| met.position);
        let failures = self.met.get(&instance).map_or(0, |met| met.failures);
        let ask = ReadLogs {
            instance: instance.to_string(),
            tail_lines: tail,
            follow: self.asked.follow,
            since_ms: self.asked.since_ms,
            contains: self.asked.grep.clone(),
            after: position,
            window: 0,
        };
        let answers = self.api.attached.stream_logs(&placement.host, &placement.cluster.org, ask);
        let reader = InstanceReader { placement, state: State::Read, tail, position, failures };
        self.met.insert(instance.clone(), reader);
        self.merge.join(instance.clone(), past);
        match answers {
            Ok(answers) => self.ask(instance, answers),
            Err(error) => self.fail(&instance, &error),
        }
    }

    /// Waits for an instance's next answer.
    fn ask(&self, instance: InstanceId, mut answers: Answers) {
        let within = (!self.asked.follow).then_some(ANSWER_WAIT);
        self.asking.push(Box::pin(async move {
            let heard = match within {
                Some(within) => timeout(within, answers.next()).await,
                None => Ok(answers.next().await),
            };
            let heard = match heard {
                Ok(Some(message)) => ReadEvent::Answer(Box::new(message)),
                Ok(None) => ReadEvent::LineBroke,
                Err(_elapsed) => ReadEvent::Nothing,
            };
            (instance, answers, heard)
        }));
    }

    fn take(&mut self, instance: InstanceId, answers: Answers, heard: ReadEvent) {
        let NodeMessage { answer, last, .. } = match heard {
            ReadEvent::Nothing => return self.fail(&instance, &AskError::Timeout),
            ReadEvent::LineBroke => return self.fail(&instance, &AskError::Gone),
            ReadEvent::Answer(message) => *message,
        };
        match answer {
            Some(Answer::Error(error)) => {
                self.fail(&instance, &AskError::Node(error));
            }
            Some(Answer::LogLines(lines)) => {
                self.take_lines(&instance, lines);
                if !last && self.merge.has(&instance) {
                    self.idle.insert(instance, answers);
                } else if !last {
                    self.ask(instance, answers);
                } else {
                    if let Some(met) = self.met.get_mut(&instance) {
                        met.state = State::Over;
                    }
                    self.merge.release(&instance);
                    self.finish(&instance);
                }
            }
            _ => {
                let error = "its host does not answer such questions; is it of an older version?";
                self.fail(&instance, &AskError::Node(error.to_owned()));
            }
        }
    }

    fn take_lines(&mut self, instance: &InstanceId, lines: LogLines) {
        if lines.lost > 0 {
            let mut fields = self.who(instance);
            fields.insert("count".to_owned(), lines.lost.into());
            self.ready.push_back(LogEvent { name: "dropped", fields: fields.into() });
        }
        self.merge.push(instance, lines.lines);
        if lines.caught_up {
            self.merge.release(instance);
        }
        if let Some(met) = self.met.get_mut(instance) {
            met.failures = 0;
        }
    }

    /// Reports the end of an instance, after its last line.
    fn finish(&mut self, instance: &InstanceId) {
        let over = self.met.get(instance).is_some_and(|met| met.state == State::Over);
        if over && !self.merge.has(instance) {
            self.merge.leave(instance);
            if self.asked.follow && !self.retired.contains(instance) {
                self.ready.push_back(LogEvent { name: "gone", fields: self.who(instance).into() });
            }
        }
    }

    fn fail(&mut self, instance: &InstanceId, error: &AskError) {
        self.merge.release(instance);
        let fields = self.who(instance);
        let Some(met) = self.met.get_mut(instance) else { return };
        met.state = State::Away;
        met.failures += 1;
        // A host may not have started an instance that was placed a moment ago.
        let is_retired = self.retired.contains(instance);
        let early = self.asked.follow && !is_retired && matches!(error, AskError::Node(_));
        if met.failures == if early { 3 } else { 1 } {
            let mut fields = fields;
            fields.insert("host".to_owned(), met.placement.host.as_str().into());
            fields.insert("detail".to_owned(), error.to_string().into());
            let name = if is_retired && self.asked.instance.is_none() { "unavailable" } else { "error" };
            self.ready.push_back(LogEvent { name, fields: fields.into() });
        }
    }

    /// Adds new instances, retries those that could not be read, and drops those that are gone.
    fn look_again(&mut self) {
        if !auth::is_good(&self.api.store, &self.caller) {
            self.ended = true;
            return;
        }
        let placements = self.asked.placements(&self.api);
        let is_placed = |instance: &InstanceId| placements.iter().any(|placed| placed.instance == *instance);
        let left = self.met.iter().filter(|(instance, met)| met.state != State::Read && !is_placed(instance));
        let left: Vec<(InstanceId, State)> = left.map(|(id, met)| (id.clone(), met.state)).collect();
        for (instance, state) in left {
            if self.merge.has(&instance) {
                continue;
            }
            if state == State::Away {
                self.met.entry(instance.clone()).and_modify(|met| met.state = State::Over);
                self.finish(&instance);
            }
            if self.asked.instance.is_none() {
                self.met.remove(&instance);
            }
        }
        for placement in placements {
            match self.met.get(&placement.instance).map(|met| (met.state, met.tail)) {
                None if self.met.len() < INSTANCES_MAX => self.meet(placement, TAIL_OF_NEW, false),
                // A new instance is often asked before its host has started it, and must still be read from its start.
                Some((State::Away, tail)) if !self.merge.has(&placement.instance) => {
                    self.meet(placement, tail, false);
                }
                None | Some(_) => {}
            }
        }
    }

    fn who(&self, instance: &InstanceId) -> Map<String, Value> {
        let mut fields = Map::new();
        fields.insert("instance".to_owned(), instance.as_str().into());
        if let Some(InstanceReader { placement, .. }) = self.met.get(instance) {
            fields.insert("app".to_owned(), placement.cluster.app.as_str().into());
            fields.insert("service".to_owned(), placement.cluster.service.as_str().into());
            fields.insert("region".to_owned(), placement.region.as_str().into());
        }
        fields
    }
}
