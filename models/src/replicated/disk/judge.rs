//! The reference: the rows that the committed log must produce. Databases, responses and reads are compared with them.
//!
//! While sessions neither end nor run full, the first attempt of each number must run. Otherwise any attempt may be refused. The first
//! node that applies it then decides, and all other nodes, later runs and answers must agree with that one.

use std::collections::{BTreeMap, BTreeSet};

use quorate::id::{NodeId, RequestId};
use quorate::raft::{Entry, Index, Position, Term};
use quorate::replicated::{CommandNumber, Error, Halt, Notice, Operation, Request, SessionId};

use super::database::{Data, Row, value_of};
use super::host::{Event, Host, Outage, Report};
use super::internal::replicated::disk::{EncodedBatch, Job};

pub(super) const DATA: &str = "the data equal the log up to their stamp";
pub(super) const ONCE: &str = "a command runs at most once";
pub(super) const RESPONSES: &str = "no response is invented";
pub(super) const READS: &str = "reads are linearizable";
pub(super) const STARTS: &str = "a node with intact files never halts";

pub(super) type Checked = Result<(), &'static str>;

pub(super) const fn ensure(holds: bool, property: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(property) }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Judge {
    pub(super) rows: Vec<Row>,
    /// The latest session that a client has opened.
    pub(super) session: Option<SessionId>,
    /// The entry of the latest retry, and before it that of its first attempt.
    pub(super) retry: Option<(Index, Index)>,
    /// Whether sessions may end or run full.
    pub(super) may_refuse_attempts: bool,
    /// If so, the values of the committed attempts that no node has applied yet.
    pub(super) undecided: BTreeMap<Index, u64>,
    /// The term of each committed entry, and of the one with which a restored cluster begins.
    terms: BTreeMap<Index, Term>,
    /// The entry at which each number has run.
    numbers: BTreeMap<(SessionId, u64), Index>,
    acknowledged: BTreeMap<SessionId, u64>,
    /// The value of each unanswered write.
    writes: BTreeMap<(NodeId, RequestId), u64>,
    /// The number of rows when each unanswered linearizable read began, or as given to `require_rows`.
    reads: BTreeMap<(NodeId, RequestId), usize>,
    not_applied: BTreeSet<u64>,
}

impl Judge {
    /// The reference for a cluster that was founded on `data`.
    pub(super) fn founded_on(data: &Data) -> Self {
        let Position { index, term } = data.last();
        Self { rows: data.rows.clone(), terms: [(index, term)].into(), ..Self::default() }
    }

    pub(super) fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Call(Request::Write { id, command, .. } | Request::WriteInTerm { id, command, .. }) => {
                self.writes.extend(value_of(command).map(|value| ((node, *id), value)));
            }
            Event::Call(Request::Read { id, .. }) => _ = self.reads.insert((node, *id), self.rows.len()),
            Event::Call(Request::CloseSession(_)) => self.may_refuse_attempts = true,
            Event::Restart(_) => {
                self.writes.retain(|(at, _), _| *at != node);
                self.reads.retain(|(at, _), _| *at != node);
            }
            _ => {}
        }
    }

    /// The read `id` need not be linearizable, but must find at least this many rows.
    pub(super) fn require_rows(&mut self, node: NodeId, id: RequestId, rows: usize) {
        self.reads.insert((node, id), rows);
    }

    pub(super) fn on_report(&mut self, node: NodeId, report: &Report) -> Checked {
        match report {
            Report::Violated(property) => Err(property),
            Report::Committed(index, entry) => self.on_committed(*index, entry),
            Report::Job(Job::Apply(batch)) => self.on_batch(batch),
            Report::Read(id, rows) => {
                ensure(self.reads.remove(&(node, *id)).is_none_or(|least| *rows >= least), READS)
            }
            Report::Notice(Notice::Applied { id, response }) => {
                let value = self.writes.remove(&(node, *id)).ok_or(RESPONSES)?;
                let position = self.rows.iter().position(|row| row.value == value).ok_or(RESPONSES)?;
                // A response may be gone, but then its command has run.
                ensure(response.0.is_none() || response.decode() == Ok(position + 1), RESPONSES)
            }
            Report::Notice(Notice::Failed { id, error }) => {
                self.reads.remove(&(node, *id));
                let value = self.writes.remove(&(node, *id));
                let Some(value) = value.filter(|_| matches!(error, Error::NotApplied(_))) else {
                    return Ok(());
                };
                self.not_applied.insert(value);
                ensure(self.rows.iter().all(|row| row.value != value), RESPONSES)
            }
            Report::Notice(Notice::SessionOpened { session, .. }) => {
                self.session = Some(*session);
                Ok(())
            }
            Report::Notice(_) | Report::Job(_) => Ok(()),
        }
    }

    /// Checks a host after a step, once the reports of that step are known.
    pub(super) fn check(&self, host: &Host) -> Checked {
        let may_halt = match host.halt() {
            None => true,
            Some(Halt::StateFailed(_)) => host.has_failed,
            Some(Halt::Damaged(_)) => host.has_rotted,
            Some(Halt::StateBehind(_)) => host.mistake == Some(Outage::Deletion),
            Some(Halt::ForeignState) => host.mistake == Some(Outage::Swap),
            Some(_) => false,
        };
        ensure(may_halt, STARTS)?;
        if host.mistake == Some(Outage::Swap) { Ok(()) } else { self.check_data(&host.database.current) }
    }

    pub(super) fn check_data(&self, data: &Data) -> Checked {
        let Position { index, term } = data.last();
        let expected = &self.rows[..self.rows.partition_point(|row| row.index <= index)];
        if data.rows != expected {
            ensure(has_unique_values(&data.rows), ONCE)?;
            return Err(DATA);
        }
        ensure(data.stamp.is_none() || self.is_committed(Position { term, index }), DATA)
    }

    pub(super) fn is_committed(&self, entry: Position) -> bool {
        self.terms.get(&entry.index) == Some(&entry.term)
    }

    fn on_committed(&mut self, index: Index, entry: &Entry<Operation>) -> Checked {
        if let Some(term) = self.terms.insert(index, entry.term) {
            return ensure(term == entry.term, DATA);
        }
        let Some(Operation::Write { command, number }) = entry.command() else { return Ok(()) };
        let value = command.decode().as_ref().and_then(value_of);
        if number.is_some() && self.may_refuse_attempts {
            self.undecided.extend(value.map(|value| (index, value)));
            return Ok(());
        }
        // Session 0 never exists, so its writes do not run.
        if number.is_some_and(|number| number.session.0 == 0 || !self.is_first_attempt(index, number)) {
            return Ok(());
        }
        self.add_row(index, value.ok_or(DATA)?)
    }

    fn on_batch(&mut self, batch: &EncodedBatch) -> Checked {
        for (index, _) in &batch.commands {
            if let Some(value) = self.undecided.remove(index) {
                self.add_row(*index, value)?;
            }
        }
        self.undecided.retain(|index, _| *index > batch.stamp.last.index);
        Ok(())
    }

    fn add_row(&mut self, index: Index, value: u64) -> Checked {
        ensure(self.rows.iter().all(|row| row.value != value), ONCE)?;
        let place = self.rows.partition_point(|row| row.index < index);
        self.rows.insert(place, Row { index, value });
        ensure(!self.not_applied.contains(&value), RESPONSES)
    }

    /// Whether the numbered write at `index` runs: its number is new, and its client has not given it up.
    fn is_first_attempt(&mut self, index: Index, attempt: CommandNumber) -> bool {
        let acknowledged = self.acknowledged.entry(attempt.session).or_default();
        *acknowledged = attempt.acknowledged.max(*acknowledged);
        if attempt.number < *acknowledged {
            return false;
        }
        let first = *self.numbers.entry((attempt.session, attempt.number)).or_insert(index);
        if first < index {
            self.retry = Some((first, index));
        }
        first == index
    }
}

pub(super) fn has_unique_values(rows: &[Row]) -> bool {
    rows.iter().map(|row| row.value).collect::<BTreeSet<_>>().len() == rows.len()
}
