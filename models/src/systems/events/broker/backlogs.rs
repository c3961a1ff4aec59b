//! The specification: a list of the messages that each group is owed. It sees only commands, responses and queries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::events::broker::{
    BrokerAnswer, BrokerCommand as Command, BrokerQuery, BrokerResponse as Response, GroupConfig,
    GroupStatus, MessageId, ProducerId, Published, Receipt, TopicMessage, Verdict,
};
use quorate::events::{EventAnswer, EventCommand, EventLog, EventQuery, EventResponse};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::state_machine::{Entry, Property, View};

use super::clients::{Clients, Role};
use super::consumer::{CONTINUES, CREDIT, RETURNED, TIMELY};
use super::subscriber::{NEWS, Subscriber};
use super::wakeups::{self, WOKEN};

pub(super) const ONCE: &str = "a message is stored at most once, in its producer's order";
const OUTCOME: &str = "an acknowledged message is stored, and a refused one is not";
const COUNT: &str = "the count of a named producer is the number of its stored messages";
const GAPLESS: &str = "a named producer that resumes after its count leaves no gap";
const STALE_ACK: &str = "an acknowledgement that fails as stale has had no effect";
const SUBSCRIBED: &str = "a subscriber receives each matching message in order, or is told that it missed it";
const CURSORS: &str = "exactly the cursors that a restore has lost are reported";
const FENCED: &str = "a replaced producer stores nothing";
const OWED: &str = "exactly the matching groups hold a message until it is acknowledged";
const RETAINED: &str = "retention removes nothing that a group needs";
const BOUNDED: &str = "messages and deliveries stay within their limits";
const ATTEMPTS: &str = "a message gets exactly its attempts before it is a dead letter";
const RECEIPTS: &str = "only the latest delivery can be settled";
const ORDER: &str = "only the oldest unfinished message of a key is delivered";
const PATIENT: &str = "a message returns only after its timeout and its backoff";
const MOVING: &str = "an unblocked message is ready or has a deadline";

pub(super) const DEAD: &str = "a message becomes a dead letter";
pub(super) const DRAINED: &str = "all messages are published and finished";
pub(super) const REFUSED: &str = "a full broker refuses a message";
pub(super) const REPEATED: &str = "a batch is repeated";
pub(super) const STALE: &str = "a stale receipt is refused";

type Checked = Result<(), &'static str>;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Backlogs {
    groups: BTreeMap<String, (GroupConfig, Vec<Owed>)>,
    /// The groups whose dead letters block their keys.
    strict: BTreeSet<String>,
    /// The id and the topic of each message, and the ids that a restore has lost.
    stored: BTreeMap<u8, (MessageId, String)>,
    lost: BTreeSet<MessageId>,
    /// The stored messages of the named producer. A world has only one name.
    counted: Vec<u8>,
    /// The deliveries that were acknowledged.
    acknowledged: BTreeSet<(MessageId, Index)>,
    /// The last message of each producer, and the producer of each name.
    last: BTreeMap<ProducerId, u8>,
    named: BTreeMap<String, ProducerId>,
    replaced: BTreeSet<ProducerId>,
    /// After a restore the backlogs are unknown. Then only producers and receipts are checked, with the latest deliveries here.
    restored: Option<(Index, BTreeMap<MessageId, Index>)>,
    has_repeated: bool,
    has_stale: bool,
}

#[derive(Clone, Debug, Default, Hash)]
struct Owed {
    id: MessageId,
    key: Option<String>,
    attempts: u32,
    delivery: Option<Index>,
    is_rejected: bool,
    /// Whether it blocks its key even as a dead letter.
    is_strict: bool,
    /// The log time before its next delivery. It runs from the end of the next advance.
    wait: Duration,
    is_waiting: bool,
}

/// The properties that `clients` can violate, and the goals.
pub(super) fn properties(clients: &Clients) -> Vec<Property<Clients>> {
    let produces = clients.producers().next().is_some();
    let is_named = clients.producers().any(|producer| producer.file.is_some());
    let consumes = clients.roles.iter().any(|role| matches!(role, Role::Consumer(_)));
    let subscribes = clients.roles.iter().any(|role| matches!(role, Role::Subscriber(_)));
    let always =
        [ONCE, OWED, RETAINED, BOUNDED, MOVING, WOKEN, CURSORS].map(|name| (true, Property::observed(name)));
    let of_consumers = [ATTEMPTS, RECEIPTS, ORDER, PATIENT, CREDIT, TIMELY, RETURNED, CONTINUES]
        .map(|name| (consumes, Property::observed(name)));
    let others = [
        (consumes, Property::always(STALE_ACK, has_no_stale_effect)),
        (produces, Property::always(OUTCOME, has_true_outcomes)),
        (is_named, Property::observed(FENCED)),
        (is_named, Property::observed(COUNT)),
        (is_named, Property::always(GAPLESS, has_no_gap)),
        (subscribes, Property::observed(NEWS)),
        (subscribes, Property::always(SUBSCRIBED, explains_subscribers)),
    ];
    let goals = [
        Property::<Clients>::sometimes(DEAD, |view| {
            view.ghost.groups.keys().any(|it| !dead(view.state, it).is_empty())
        }),
        Property::sometimes(DRAINED, is_drained),
        Property::sometimes(REFUSED, |view| outcomes(view).any(|(_, id)| id.is_none())),
        Property::sometimes(REPEATED, |view| view.ghost.has_repeated),
        Property::sometimes(STALE, |view| view.ghost.has_stale),
    ];
    let claims = always.into_iter().chain(of_consumers).chain(others);
    claims.filter_map(|(can_fail, claim)| can_fail.then_some(claim)).chain(goals).collect()
}

fn has_true_outcomes(view: &View<'_, Clients>) -> bool {
    let Backlogs { stored, lost, .. } = view.ghost;
    let is_lost = |id: &Option<MessageId>| id.is_some_and(|id| lost.contains(&id));
    outcomes(view).all(|(number, id)| stored.get(number).map(|(id, _)| *id) == *id || is_lost(id))
}

fn has_no_gap(view: &View<'_, Clients>) -> bool {
    let file = view.model.producers().flat_map(|it| it.file.iter().flatten().flatten());
    file.zip(&view.ghost.counted).all(|(message, number)| message.data[0] == *number)
}

fn has_no_stale_effect(view: &View<'_, Clients>) -> bool {
    let had_effect = |it: &Receipt| view.ghost.acknowledged.contains(&(it.message, it.delivery));
    !view.model.roles.iter().any(|role| matches!(role, Role::Consumer(it) if it.stale.iter().any(had_effect)))
}

fn explains_subscribers(view: &View<'_, Clients>) -> bool {
    !view.model.roles.iter().any(|role| matches!(role, Role::Subscriber(it) if !view.ghost.explains(it)))
}

fn outcomes<'a>(view: &View<'a, Clients>) -> impl Iterator<Item = &'a (u8, Option<MessageId>)> {
    view.model.producers().flat_map(|producer| &producer.outcomes)
}

pub(super) fn is_drained(view: &View<'_, Clients>) -> bool {
    view.model.roles.iter().all(|role| match role {
        Role::Producer(producer) => producer.is_finished(),
        Role::Consumer(consumer) => {
            status(view.state, consumer.group).is_some_and(|it| it.backlog == it.dead)
        }
        Role::Subscriber(_) | Role::Operator(..) => true,
    })
}

fn ensure(holds: bool, property: &'static str) -> Checked {
    holds.then_some(()).ok_or(property)
}

pub(super) fn ask(log: &EventLog, query: BrokerQuery) -> Option<BrokerAnswer> {
    if let EventAnswer::Broker(answer) = log.query(EventQuery::Broker(query)) { Some(answer) } else { None }
}

pub(super) fn status(log: &EventLog, group: &str) -> Option<GroupStatus> {
    if let BrokerAnswer::Group(status) = ask(log, BrokerQuery::Group(group.into()))? {
        Some(status)
    } else {
        None
    }
}

fn dead(log: &EventLog, group: &str) -> Vec<MessageId> {
    match ask(log, BrokerQuery::DeadLetters { group: group.into(), after: MessageId::START }) {
        Some(BrokerAnswer::DeadLetters(letters)) => letters.iter().map(|letter| letter.id).collect(),
        _ => Vec::new(),
    }
}

/// Compares level by level, without the broker's tree.
pub(super) fn matches(filter: &str, topic: &str) -> bool {
    let (mut wanted, mut levels) = (filter.split('/'), topic.split('/'));
    while !(topic.starts_with('$') && filter.starts_with(['+', '#'])) {
        match (wanted.next(), levels.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(wanted), Some(level)) if wanted == "+" || wanted == level => {}
            _ => break,
        }
    }
    false
}

fn is_blocked(owed: &[Owed], at: usize, dead: &[MessageId]) -> bool {
    let blocks = |it: &Owed| it.key == owed[at].key && (it.is_strict || !dead.contains(&it.id));
    owed[at].key.is_some() && owed[..at].iter().any(blocks)
}

impl Owed {
    fn wait(&mut self, timeout: Duration, config: &GroupConfig) {
        let backoff = (config.backoff * (1 << self.attempts.saturating_sub(1))).min(config.max_backoff);
        (self.wait, self.is_waiting) = (timeout + backoff, false);
    }
}

impl Backlogs {
    pub(super) fn observe(
        &mut self,
        before: &EventLog,
        entry: &Entry<'_, EventLog>,
        after: &EventLog,
    ) -> Checked {
        match *entry {
            Entry::Command {
                index,
                command: EventCommand::Broker(command),
                response: EventResponse::Broker(response),
            } => {
                self.command(index, command, response, before)?;
            }
            Entry::Advance { elapsed, .. } => {
                for owed in self.groups.values_mut().flat_map(|(_, owed)| owed) {
                    if std::mem::replace(&mut owed.is_waiting, true) {
                        owed.wait = owed.wait.saturating_sub(elapsed);
                    }
                }
            }
            Entry::Restored { from, to } => {
                self.lost.extend(self.stored.values().map(|(id, _)| *id).filter(|id| id.index > from));
                self.stored.retain(|_, (id, _)| id.index <= from);
                self.counted.retain(|number| self.stored.contains_key(number));
                self.groups.clear();
                self.restored = Some((to, BTreeMap::new()));
            }
            _ => {}
        }
        self.compare(after)?;
        self.check_cursors(after)?;
        let (Entry::Command { index, .. } | Entry::Advance { index, .. }) = *entry else { return Ok(()) };
        let published = self.stored.values().filter(|(id, _)| id.index == index);
        wakeups::check(before, index, &Vec::from_iter(published.map(|(_, topic)| topic.as_str())), after)
    }

    /// A lost cursor that retention has passed is told that it has missed messages.
    fn check_cursors(&self, log: &EventLog) -> Checked {
        if self.restored.is_none() {
            return Ok(());
        }
        for &after in self.stored.values().map(|(id, _)| id).chain(&self.lost) {
            let query = BrokerQuery::Topics { filter: "#".into(), after };
            let Some(BrokerAnswer::Topics(page)) = ask(log, query) else { return Err(CURSORS) };
            if self.lost.contains(&after) {
                ensure(page.lost_after.is_some() || page.evicted > after, CURSORS)?;
            } else {
                ensure(page.lost_after.is_none(), CURSORS)?;
            }
        }
        Ok(())
    }

    fn explains(&self, subscriber: &Subscriber) -> bool {
        let Subscriber { filter, received, missed, .. } = subscriber;
        let matching = self.stored.values().filter(|(_, topic)| matches(filter, topic));
        let mut passed = matching.map(|(id, _)| id).filter(|id| Some(*id) < received.last());
        received.is_sorted_by(|a, b| a < b) && passed.all(|id| id <= missed || received.contains(id))
    }

    fn command(
        &mut self,
        index: Index,
        command: &Command,
        response: &Response,
        before: &EventLog,
    ) -> Checked {
        match (command, response) {
            (Command::OpenProducer { name: Some(name) }, Response::Opened { producer, stored }) => {
                ensure(*stored == self.counted.len() as u64, COUNT)?;
                self.replaced.extend(self.named.insert(name.clone(), *producer));
            }
            (Command::Publish { producer, messages, .. }, Response::Published(published)) => {
                self.has_repeated |= published.index != index;
                if published.index == index {
                    return self.store(*producer, messages, published);
                }
            }
            (Command::Declare { group, config }, Response::Done) => {
                self.groups.entry(group.clone()).or_insert((config.clone(), Vec::new()));
            }
            (Command::DeclareStrict { group, config }, Response::Done) => {
                self.groups.entry(group.clone()).or_insert((config.clone(), Vec::new()));
                self.strict.insert(group.clone());
            }
            (Command::Discard { group, ids }, Response::Settled(_)) => {
                let dead = dead(before, group);
                if let Some((_, owed)) = self.groups.get_mut(group) {
                    owed.retain(|it| !(ids.contains(&it.id) && dead.contains(&it.id)));
                }
            }
            (Command::DeleteGroup { group }, Response::Done) => _ = self.groups.remove(group),
            (Command::Fetch { group, credit }, Response::Delivered(receipts)) => {
                ensure(receipts.len() <= *credit as usize, BOUNDED)?;
                return receipts
                    .iter()
                    .try_for_each(|it| self.deliver(group, index, it, &dead(before, group)));
            }
            (Command::Settle { group, verdicts }, Response::Settled(effects)) => {
                return verdicts
                    .iter()
                    .zip(effects)
                    .try_for_each(|(it, effect)| self.settle(group, it, *effect));
            }
            (Command::Redrive { group, ids }, Response::Settled(_)) => {
                let (dead, Some((_, owed))) = (dead(before, group), self.groups.get_mut(group)) else {
                    return Ok(());
                };
                for id in ids.iter().filter(|id| dead.contains(id)) {
                    let at = owed.iter().position(|it| it.id == *id).ok_or(OWED)?;
                    let Owed { key, is_strict, .. } = owed.remove(at);
                    let place = if is_strict { at } else { owed.len() };
                    owed.insert(place, Owed { id: *id, key, is_strict, ..Owed::default() });
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn store(&mut self, producer: ProducerId, messages: &[TopicMessage], published: &Published) -> Checked {
        let is_restored = self.restored.as_ref().is_some_and(|(to, _)| producer.0 <= *to);
        ensure(!is_restored && !self.replaced.contains(&producer), FENCED)?;
        for (offset, message) in (0..published.stored).zip(messages) {
            let (id, number) = (MessageId { index: published.index, offset }, message.data[0]);
            ensure(self.stored.insert(number, (id, message.topic.clone())).is_none(), ONCE)?;
            ensure(self.last.insert(producer, number) < Some(number), ONCE)?;
            self.counted.extend(self.named.values().any(|it| *it == producer).then_some(number));
            for (group, (_, owed)) in
                self.groups.iter_mut().filter(|(_, (config, _))| matches(&config.filter, &message.topic))
            {
                let key = message.key.as_deref().map(String::from);
                owed.push(Owed { id, key, is_strict: self.strict.contains(group), ..Owed::default() });
            }
        }
        Ok(())
    }

    fn deliver(&mut self, group: &str, index: Index, receipt: &Receipt, dead: &[MessageId]) -> Checked {
        if let Some((_, latest)) = &mut self.restored {
            latest.insert(receipt.message, index);
            return Ok(());
        }
        let (config, owed) = self.groups.get_mut(group).ok_or(OWED)?;
        let at = owed.iter().position(|it| it.id == receipt.message).ok_or(OWED)?;
        ensure(!is_blocked(owed, at, dead), ORDER)?;
        let owed = &mut owed[at];
        (owed.attempts, owed.delivery) = (owed.attempts + 1, Some(index));
        ensure(owed.attempts == receipt.attempt && owed.attempts <= config.max_attempts, ATTEMPTS)?;
        ensure(owed.wait.is_zero(), PATIENT)?;
        owed.wait(config.ack_timeout, config);
        Ok(())
    }

    fn settle(&mut self, group: &str, &(receipt, verdict): &(Receipt, Verdict), has_effect: bool) -> Checked {
        self.has_stale |= !has_effect;
        if has_effect && verdict == Verdict::Ack {
            self.acknowledged.insert((receipt.message, receipt.delivery));
        }
        if let Some((_, latest)) = &self.restored {
            let is_stale = latest.get(&receipt.message).is_some_and(|it| *it != receipt.delivery);
            return ensure(!(is_stale && has_effect), RECEIPTS);
        }
        let (config, owed) = self.groups.get_mut(group).ok_or(OWED)?;
        let latest =
            owed.iter().position(|it| (it.id, it.delivery) == (receipt.message, Some(receipt.delivery)));
        let Some(at) = latest else { return ensure(!has_effect, RECEIPTS) };
        match verdict {
            _ if !has_effect => return ensure(verdict != Verdict::Ack, RECEIPTS),
            Verdict::Retry => owed[at].wait(Duration::ZERO, config),
            Verdict::Reject => owed[at].is_rejected = true,
            Verdict::Release => {
                owed[at].attempts = receipt.attempt - 1;
                owed[at].wait = Duration::ZERO;
            }
            Verdict::Extend => owed[at].wait(config.ack_timeout, config),
            _ => _ = owed.remove(at),
        }
        Ok(())
    }

    fn compare(&self, log: &EventLog) -> Checked {
        let Some(BrokerAnswer::Status(broker)) = ask(log, BrokerQuery::Status) else { return Err(BOUNDED) };
        ensure(broker.needed_bytes <= broker.limits.max_bytes, BOUNDED)?;
        ensure(broker.retained_bytes <= broker.limits.retain_bytes, BOUNDED)?;
        let is_empty = self.restored.is_none() && self.groups.values().all(|(_, owed)| owed.is_empty());
        for (group, (config, owed)) in &self.groups {
            let stored = ask(log, BrokerQuery::Messages(owed.iter().map(|it| it.id).collect()));
            let (status, dead) = (status(log, group).ok_or(OWED)?, dead(log, group));
            ensure(status.backlog == owed.len() as u64, OWED)?;
            ensure(matches!(stored, Some(BrokerAnswer::Messages(all)) if !all.contains(&None)), RETAINED)?;
            let may_be_dead = |it: &Owed| it.is_rejected || it.attempts == config.max_attempts;
            ensure(owed.iter().all(|it| may_be_dead(it) || !dead.contains(&it.id)), ATTEMPTS)?;
            ensure(owed.iter().all(|it| !it.is_rejected || dead.contains(&it.id)), ATTEMPTS)?;

            let heads =
                (0..owed.len()).filter(|at| !dead.contains(&owed[*at].id) && !is_blocked(owed, *at, &dead));
            let (new, all) =
                (heads.clone().filter(|at| owed[*at].attempts == 0).count() as u64, heads.count() as u64);
            ensure(status.ready <= all, ORDER)?;
            ensure(status.ready >= new && (status.ready == all || log.next_deadline().is_some()), MOVING)?;
        }
        ensure(!is_empty || broker.needed_bytes == 0, BOUNDED)
    }
}
