//! Fuzzing of the broker: a whole world, and one state with any commands, filters and damaged snapshots.

use std::collections::VecDeque;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::events::broker::{
    Broker, BrokerAnswer, BrokerCommand as Command, BrokerQuery, BrokerResponse as Response, MessageId,
    ProducerId, Receipt, TopicMessage,
};
use quorate::events::{EventAnswer, EventQuery};
use quorate::internal::events::{self as client, Call, Next, TopicCursor};
use quorate::raft::Index;
use quorate::wire::Encoding;
use quorate_check::check::Level;
use quorate_check::fuzz::{Outcome, Target, one_of, world_from_bytes};
use quorate_check::spec::ensure;

use super::backlogs::matches;
use super::clients::{Clients, config, declare};
use super::{flush, line};

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("broker_clients", clients), ("broker_step", step), ("broker_world", world)]
}

/// Walks through a world of producers and consumers.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    quorate_check::state_machine::fuzz::<Clients>(bytes)
}

/// Walks through a world of flushes or of idle consumers, or follows a subscriber. The first byte selects which.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn clients(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[flushes, idle_consumers, subscription])
}

#[inline]
fn flushes(bytes: &[u8]) -> Outcome {
    let (spec, limits) = flush::world(Level::Deep);
    world_from_bytes(bytes, limits, |_| Ok(spec))
}

#[inline]
fn idle_consumers(bytes: &[u8]) -> Outcome {
    let (spec, limits) = line::world(Level::Deep);
    world_from_bytes(bytes, limits, |_| Ok(spec))
}

/// A subscriber receives the values of its topics once and in order. It waits only after it has received all of them.
#[inline]
fn subscription(bytes: &[u8]) -> Outcome {
    const FILTER: &str = "a/+";
    let mut subject = Subject::default();
    subject.apply(Command::OpenProducer { name: None });
    let mut cursor = TopicCursor::new(FILTER, MessageId::START);
    let mut outcome = client::Outcome::Begin;
    let mut expected = VecDeque::new();
    let mut published_since_read = 0;
    let mut received = 0;
    for (value, byte) in (0..200_u32).zip(bytes) {
        if *byte < 64 {
            let topic = ["a/b", "a/c", "a", "b/b"][usize::from(byte % 4)];
            let message = client::encode(topic, None, &value).map_err(|error| error.to_string())?;
            let producer = ProducerId(Index(1));
            subject.apply(Command::Publish { producer, sequence: subject.index, messages: vec![message] });
            if matches(FILTER, topic) {
                expected.push_back(value);
                published_since_read += 1;
            }
            continue;
        }
        outcome = match cursor.step(outcome).map_err(|error| error.to_string())? {
            Next::Done((id, message)) => {
                let value = client::decode::<u32>(id, &message).ok().map(|it| it.value);
                ensure(value.is_some() && value == expected.pop_front(), "a subscriber receives in order")?;
                let mistyped = client::decode::<String>(id, &message);
                let is_skipped = mistyped.is_err_and(|error| client::concerns_only_messages(&error));
                ensure(is_skipped, "a value of another type fails alone")?;
                received += 1;
                client::Outcome::Begin
            }
            Next::Call(Call::Watch) => client::Outcome::Watching(Index(subject.index)),
            Next::Call(Call::Wait) => {
                ensure(expected.len() == published_since_read, "a subscriber waits only for new messages")?;
                let quiet = if expected.is_empty() { subject.index } else { 0 };
                client::Outcome::Woken(Index(quiet))
            }
            Next::Call(Call::ReadLocal(EventQuery::Broker(query))) => {
                published_since_read = 0;
                client::Outcome::Answered(EventAnswer::Broker(subject.broker.query(query)))
            }
            Next::Call(call) => return Err(format!("a subscriber calls {call:?}")),
        };
    }
    Ok(received)
}

/// Nothing may panic or loop. Returns the number of deliveries.
///
/// # Errors
/// A snapshot does not restore its state, or a filter selects the wrong messages.
#[inline]
pub fn step(bytes: &[u8]) -> Outcome {
    let (u, mut subject) = (&mut Unstructured::new(bytes), Subject::default());
    subject.apply(Command::OpenProducer { name: None });
    subject.apply(declare("g", config("#", 2)));
    while !u.is_empty() && subject.index < 60 && subject.step(u).is_ok() {
        let Subject { broker, is_damaged: false, .. } = &subject else { continue };
        let filter = name(u, &["a", "$a", "", "+", "#"]).unwrap_or_default();
        let all = ["#", "$a/#"].map(|filter| topics(broker, filter).unwrap_or_default()).concat();
        let expected = all.iter().filter(|topic| matches(&filter, topic));
        if topics(broker, &filter).is_some_and(|found| !found.iter().eq(expected)) {
            return Err(format!("{filter:?} selects other topics of {all:?}"));
        }
        if restored(broker, |_| {}) != *broker {
            return Err(format!("the snapshot differs from {broker:?}"));
        }
    }
    Ok(subject.receipts.len() as u64)
}

#[derive(Default)]
struct Subject {
    broker: Broker,
    index: u64,
    receipts: Vec<Receipt>,
    is_damaged: bool,
}

impl Subject {
    fn step(&mut self, u: &mut Unstructured<'_>) -> Drawn<()> {
        let group = String::from(*u.choose(&["g", "g", "h"])?);
        let ids = self.receipts.iter().map(|receipt| receipt.message).take(8).collect();
        match u.int_in_range(0..=19)? {
            0 => self.apply(u.arbitrary()?),
            1 => _ = self.broker.query(u.arbitrary()?),
            2 => {
                let (mut at, bits) = (usize::from(u.arbitrary::<u8>()?), u.arbitrary::<u8>()?);
                self.is_damaged = true;
                self.broker = restored(&self.broker, |part| {
                    part.get_mut(at).into_iter().for_each(|byte| *byte ^= bits);
                    at = at.wrapping_sub(part.len());
                });
            }
            3 if group == "h" => {
                self.apply(Command::DeclareStrict { group, config: config(&name(u, &["a", "+", "#"])?, 3) });
            }
            3 => self.apply(declare(&group, config(&name(u, &["a", "+", "#"])?, 3))),
            4 => self.apply(Command::DeleteGroup { group }),
            5 => self.apply(Command::Redrive { group, ids }),
            6 => self.apply(Command::Discard { group, ids }),
            7..=8 => {
                self.broker.advance(Duration::from_millis(u.arbitrary::<u64>()? >> u.int_in_range(0..=63)?));
            }
            9..=12 => self.apply(Command::Fetch { group, credit: u.int_in_range(1..=3)? }),
            13..=15 if !self.receipts.is_empty() => {
                self.apply(Command::Settle {
                    group,
                    verdicts: vec![(*u.choose(&self.receipts)?, u.arbitrary()?)],
                });
            }
            _ => {
                let key = *u.choose(&[None, Some("k"), Some("l")])?;
                let messages = vec![TopicMessage::new(&name(u, &["a", "$a", ""])?, key, [])];
                self.apply(Command::Publish {
                    producer: ProducerId(Index(1)),
                    sequence: self.index,
                    messages,
                });
            }
        }
        _ = self.broker.next_deadline();
        Ok(())
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        if let Response::Delivered(receipts) = self.broker.apply(Index(self.index), command) {
            self.receipts.extend(receipts);
        }
    }
}

/// A topic or a filter of up to three of these levels.
fn name(u: &mut Unstructured<'_>, levels: &[&str]) -> Drawn<String> {
    Ok((0..u.int_in_range(1..=3)?).map(|_| u.choose(levels).copied()).collect::<Drawn<Vec<_>>>()?.join("/"))
}

/// The topics of the stored messages that match, if the filter is valid.
fn topics(broker: &Broker, filter: &str) -> Option<Vec<String>> {
    let query = BrokerQuery::Topics { filter: filter.into(), after: MessageId::START };
    let BrokerAnswer::Topics(page) = broker.query(query) else { return None };
    Some(page.messages.iter().map(|(_, message)| message.topic.clone()).collect())
}

/// `broker` from the bytes of its snapshot, after `change` to each part. Parts that no longer decode are left out.
fn restored(broker: &Broker, mut change: impl FnMut(&mut [u8])) -> Broker {
    let mut copy = Broker::default();
    for part in broker.snapshot() {
        let mut bytes = Encoding::Postcard.encode(&part).unwrap_or_default();
        change(&mut bytes);
        Encoding::decode(&bytes).into_iter().for_each(|part| copy.restore(part));
    }
    copy
}
