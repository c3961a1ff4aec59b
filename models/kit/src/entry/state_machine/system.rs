//! `System` models a whole deployment as a single machine, for exhaustive search: the clients, their calls in
//! flight, the clocks and the log. Everything that can happen is a [`Move`], which the machine receives as a
//! request.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate::time::Time;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::erased::{Erased, Ignored};
use super::log::{Checked, Log};
use super::scope::Faults;
use super::typed::{Definition, Moment, Stage, Stimulus, Turn};

/// A request or a reply in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Call {
    client: usize,
    /// The model's tag for this call. `None` if the client has timed out or crashed, and no longer waits for
    /// the reply.
    tag: Option<Erased>,
    stage: Stage,
}

/// Something that can happen next. An impossible move is a no-op, so the minimiser can remove any earlier
/// move without making the trace invalid.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Move {
    Act(usize, Erased),
    Crash(usize),
    /// Delivers a request to a replica that is this many changes behind, or a reply to its client.
    Deliver(Call, usize),
    /// Applies a write and leaves a copy of it in flight. `answers_first` says whether the client gets the
    /// response of this execution or of the later one.
    Duplicate {
        call: Call,
        answers_first: bool,
    },
    /// The call times out: the client gets `Reply::Failed`. A write may still be applied later.
    Fail(Call),
    /// Drops a write that is still in flight after its client has stopped waiting.
    Lose(Call),
    TickAll,
    TickService,
    TickClient(usize),
    /// In simulations: the clock of this client runs ahead by this many nanoseconds.
    Skew(usize, u64),
    Advance,
    Snapshot,
    Backup,
    Restore,
}

impl Move {
    /// Describes the move for a trace, where it follows the words "asked to".
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Act(client, action) => format!("let client {client} do {action:?}"),
            Self::Crash(client) => format!("crash client {client}"),
            Self::Deliver(call, 0) => format!("deliver {}", call.describe()),
            Self::Deliver(call, lag) => format!("deliver {} to a replica {lag} behind", call.describe()),
            Self::Duplicate { call, .. } => format!("deliver a copy of {}", call.describe()),
            Self::Fail(call) => format!("time out {}", call.describe()),
            Self::Lose(call) => format!("lose {}", call.describe()),
            Self::TickAll => "tick all clocks".to_owned(),
            Self::TickService => "tick the service's clock".to_owned(),
            Self::TickClient(client) => format!("tick the clock of client {client}"),
            Self::Skew(client, nanos) => format!("run the clock of client {client} ahead by {nanos} ns"),
            Self::Advance => "advance log time".to_owned(),
            Self::Snapshot => "restore a snapshot at a second replica".to_owned(),
            Self::Backup => "take a backup".to_owned(),
            Self::Restore => "restore the backup".to_owned(),
        }
    }
}

impl Call {
    fn describe(&self) -> String {
        format!("{:?} of client {}", self.stage, self.client)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct System {
    pub(super) definition: Ignored<Definition>,
    model: Erased,
    log: Log,
    /// The calls in flight. They can be delivered in any order, so we keep them sorted to make equivalent
    /// states compare equal.
    calls: Vec<Call>,
    /// In ticks: the service's clock, then those of the clients.
    clocks: SmallVec<u32, 4>,
    /// How many of the service's clock ticks have already been added to log time by `Move::Advance`.
    counted: u32,
    left: Faults,
    pub(super) violated: Option<&'static str>,
}

impl System {
    pub(super) fn new(definition: Ignored<Definition>) -> Self {
        let (log, checked) = Log::prepared(&definition);
        Self {
            model: definition.model.clone(),
            log,
            calls: Vec::new(),
            clocks: std::iter::repeat_n(0, definition.scope.clients + 1).collect(),
            counted: 0,
            left: definition.scope.faults,
            violated: checked.err(),
            definition,
        }
    }

    pub(super) fn moves(&self, moves: &mut Vec<Move>) {
        let Definition { code, scope, .. } = &*self.definition;
        for client in 0..scope.clients {
            let actions = code.actions(&self.model, client, self.clock(client));
            moves.extend(actions.into_iter().map(|action| Move::Act(client, action)));
            self.offer(moves, [Move::Crash(client), Move::TickClient(client)]);
        }
        for call in self.calls.chunk_by(Call::eq).filter_map(<[Call]>::first) {
            let lags = if matches!(call.stage, Stage::ReadLocal(_)) { self.log.past.len() } else { 0 };
            moves.extend((0..=lags).map(|lag| Move::Deliver(call.clone(), lag)));
            let copy = |answers_first| Move::Duplicate { call: call.clone(), answers_first };
            self.offer(moves, [copy(false), copy(true), Move::Fail(call.clone()), Move::Lose(call.clone())]);
        }
        self.offer(moves, [Move::TickAll, Move::TickService, Move::Advance]);
        self.offer(moves, [Move::Snapshot, Move::Backup, Move::Restore]);
    }

    fn offer<const N: usize>(&self, moves: &mut Vec<Move>, candidates: [Move; N]) {
        moves.extend(candidates.into_iter().filter(|candidate| self.allows(candidate)));
    }

    /// Whether the bounds allow a move.
    fn allows(&self, next: &Move) -> bool {
        let Definition { code, scope, .. } = &*self.definition;
        let may_tick = |at: usize| {
            let slowest = self.clocks.iter().min().copied().unwrap_or(0);
            self.clocks.get(at).is_some_and(|&clock| clock < scope.ticks && clock - slowest < scope.drift)
        };
        match next {
            Move::Act(client, _) => *client < scope.clients,
            Move::Crash(client) => *client < scope.clients && self.left.crashes > 0,
            Move::Deliver(call, lag) => *lag == 0 || matches!(call.stage, Stage::ReadLocal(_)),
            Move::Duplicate { call, .. } => self.left.duplicates > 0 && matches!(call.stage, Stage::Write(_)),
            Move::Fail(call) => self.left.failures > 0 && call.tag.is_some(),
            Move::Lose(call) => call.tag.is_none(),
            Move::TickAll => self.clocks.iter().all(|&clock| clock < scope.ticks),
            Move::TickService => may_tick(0),
            Move::TickClient(client) => may_tick(client.saturating_add(1)),
            Move::Skew(..) => false,
            Move::Advance => {
                self.counted < self.clocks[0] || code.next_deadline(&self.log.state) == Some(Duration::ZERO)
            }
            Move::Snapshot => self.log.has_other_copy(&self.definition),
            Move::Backup => self.left.restores > 0 && self.log.backup.is_none(),
            Move::Restore => self.log.backup.is_some(),
        }
    }

    pub(super) fn step(&mut self, next: &Move) {
        if self.allows(next) {
            self.violated = self.perform(&self.definition.clone(), next).err();
            self.calls.sort_unstable();
        }
    }

    fn perform(&mut self, definition: &Definition, next: &Move) -> Checked {
        match next {
            Move::Act(client, action) => {
                let actions = definition.code.actions(&self.model, *client, self.clock(*client));
                let Some(action) = actions.iter().find(|offered| *offered == action) else { return Ok(()) };
                self.turn(*client, Stimulus::Act(action))?;
            }
            Move::Crash(client) => {
                self.left.crashes -= 1;
                let own: Vec<_> = self.calls.extract_if(.., |call| call.client == *client).collect();
                for call in own {
                    self.abandon(call);
                }
                self.turn(*client, Stimulus::Crash)?;
            }
            Move::Deliver(call, _) | Move::Duplicate { call, .. } | Move::Fail(call) | Move::Lose(call) => {
                let Ok(at) = self.calls.binary_search(call) else { return Ok(()) };
                let call = self.calls.remove(at);
                self.move_call(definition, next, call)?;
            }
            Move::TickAll => self.clocks.iter_mut().for_each(|clock| *clock += 1),
            Move::TickService => self.clocks[0] += 1,
            Move::TickClient(client) => self.clocks[client + 1] += 1,
            Move::Skew(..) => {}
            Move::Advance => {
                let ticks = self.clocks[0] - std::mem::replace(&mut self.counted, self.clocks[0]);
                self.log.advance(definition, definition.scope.tick.saturating_mul(ticks))?;
            }
            Move::Snapshot => self.log.install_snapshot(definition)?,
            Move::Backup => self.log.backup = Some((self.log.last, self.log.state.clone())),
            Move::Restore => {
                // The restored cluster measures time from its own start, so ticks that the old one had not
                // yet added to log time are dropped.
                (self.left.restores, self.counted) = (self.left.restores - 1, self.clocks[0]);
                self.log.restore_backup(definition)?;
            }
        }
        Ok(())
    }

    fn move_call(&mut self, definition: &Definition, next: &Move, call: Call) -> Checked {
        match *next {
            Move::Deliver(_, lag) => self.deliver(definition, call, lag),
            Move::Duplicate { answers_first, .. } => {
                self.left.duplicates -= 1;
                let unanswered = Call { tag: None, ..call.clone() };
                let (first, second) = if answers_first { (call, unanswered) } else { (unanswered, call) };
                self.calls.push(second);
                self.deliver(definition, first, 0)
            }
            Move::Fail(_) => {
                self.left.failures -= 1;
                self.abandon(call.clone());
                self.deliver(definition, Call { stage: Stage::Failed, ..call }, 0)
            }
            _ => Ok(()),
        }
    }

    /// Handles a `call` whose client has stopped waiting. A write stays in flight, because it can still take
    /// effect. Anything else is dropped.
    fn abandon(&mut self, call: Call) {
        if matches!(call.stage, Stage::Write(_)) {
            self.calls.push(Call { tag: None, ..call });
        }
    }

    fn deliver(&mut self, definition: &Definition, call: Call, lag: usize) -> Checked {
        // Load before storing, so that only the first call writes the flag. Otherwise all worker threads
        // would contend for its cache line.
        if !definition.has_served.load(Ordering::Relaxed) {
            definition.has_served.store(true, Ordering::Relaxed);
        }
        let stage = match (&call.stage, &call.tag) {
            (Stage::Write(command), _) => Stage::Written(self.log.apply(definition, command)?),
            (Stage::Read(query), _) => Stage::Answered(self.log.read(definition, query)?),
            (Stage::ReadLocal(query), _) => Stage::Answered(self.log.query(definition, query, lag)?),
            (stage, Some(tag)) => return self.turn(call.client, Stimulus::Reply { tag, stage }),
            (_, None) => return Ok(()),
        };
        if call.tag.is_some() {
            self.calls.push(Call { stage, ..call });
        }
        Ok(())
    }

    fn turn(&mut self, client: usize, stimulus: Stimulus<'_>) -> Checked {
        let now = self.clock(client);
        let (model, turn) = self.definition.cached(("step", &self.model, stimulus, client, now), || {
            let mut turn = Turn::new(client, now);
            (self.definition.code.step(&self.model, stimulus, &mut turn), turn)
        });
        self.model = model;
        self.calls.extend(turn.calls.into_iter().map(|(tag, stage)| Call { client, tag: Some(tag), stage }));
        turn.violated.map_or(Ok(()), Err)
    }

    fn clock(&self, client: usize) -> Time {
        self.definition.scope.time(self.clocks[client + 1])
    }

    /// Whether more calls are in flight than the scope allows, so that the step must be withheld. False after
    /// a violation, because withholding the step would hide it.
    pub(super) fn is_overfull(&self) -> bool {
        self.violated.is_none() && self.calls.len() > self.definition.scope.in_flight as usize
    }

    pub(super) fn satisfies(&self, holds: &dyn Fn(&Moment<'_>) -> bool) -> bool {
        let is_quiet = self.calls.is_empty() && !self.allows(&Move::Advance);
        let (Log { state, ghost, .. }, clock) = (&self.log, &|client| self.clock(client));
        holds(&Moment { model: &self.model, state, ghost, is_quiet, clock })
    }

    pub(super) fn summary(&self) -> String {
        let clocks: Vec<_> = self.clocks.iter().map(u32::to_string).collect();
        format!("clocks {}, {} calls", clocks.join("/"), self.calls.len())
    }

    pub(super) fn details(&self) -> String {
        let Log { state, ghost, twin, .. } = &self.log;
        let twin = twin.as_ref().map(|twin| format!("\n  restored: {twin:?}")).unwrap_or_default();
        format!("\n  clients: {:?}\n  state: {state:?}{twin}\n  ghost: {ghost:?}\n", self.model)
    }
}
