//! An operator merges two shards. Its attempts are lost, delayed and refused, and it may give up at any time.

use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{
    Answer, Contacts, Error, Failure, MapAttempts, MapCall, MapStep, Objection, Request, Timing, operated,
};
use quorate::replicated::{self, Cause};
use quorate::sharding::{
    Change, Epoch, Layout, MapCommand, MapResponse, MoveId, NodeInfo, Partitioning, ShardMap,
};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

use super::cluster::key;

const HONEST: &str = "a request of an operator that is reported as failed never runs";
const UNKNOWN: &str = "a request of an operator ends in doubt";

const NODE: NodeId = NodeId(1);

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Send,
    /// The leader rejects the attempt.
    Reject(Cause),
    Deadline,
    Stop,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Operator {
    attempts: MapAttempts,
    contacts: Contacts,
    is_waiting: bool,
    /// The verdict, once there is one: whether the request may have run.
    may_have_run: Option<bool>,
    has_succeeded: bool,
}

pub(super) fn world() -> (Operator, Scope) {
    let call = MapCall::Operate(Request::Merge(key(b'b')));
    let attempts = MapAttempts::new(&call, &Timing::default(), Time::ZERO);
    let contacts = Contacts::new(NODE, [NODE]);
    let operator =
        Operator { attempts, contacts, is_waiting: false, may_have_run: None, has_succeeded: false };
    (operator, Scope::new(1).failures(2))
}

impl Operator {
    /// Returns whether an attempt is due.
    fn begin_attempt(&mut self, now: Time) -> bool {
        match self.attempts.next(&mut self.contacts, &Layout::default(), &Timing::default(), now) {
            Ok(step) => return matches!(step, MapStep::Ask { .. }),
            Err(error) => self.conclude(&Err(error)),
        }
        false
    }

    fn fail(&mut self, error: replicated::Error) {
        if let Err(error) = self.attempts.on_failure(&Failure::of_leader(error)) {
            self.conclude(&Err(error));
        }
    }

    fn conclude(&mut self, verdict: &Result<Epoch, Error>) {
        self.has_succeeded = verdict.is_ok();
        self.may_have_run = Some(matches!(verdict, Ok(_) | Err(Error::Unknown(_))));
    }
}

impl Model for Operator {
    type State = ShardMap;
    type Action = Action;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _: usize, _: Time) -> Vec<Action> {
        if self.is_waiting || self.may_have_run.is_some() {
            return Vec::new();
        }
        let rejections = [Cause::LeadershipEnded, Cause::Full, Cause::DiskFull(NODE)].map(Action::Reject);
        [Action::Send, Action::Deadline, Action::Stop].into_iter().chain(rejections).collect()
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        match action {
            Action::Stop => self.conclude(&Err(self.attempts.give_up(Cause::Stopped))),
            Action::Deadline => _ = self.begin_attempt(Time::ZERO.after(Duration::MAX)),
            _ if !self.begin_attempt(Time::ZERO) => {}
            Action::Reject(cause) => self.fail(replicated::Error::NotApplied(cause)),
            Action::Send => {
                self.is_waiting = true;
                cx.write((), MapCommand::Change(Change::Merge { at: key(b'b') }));
            }
        }
    }

    fn reply(&mut self, (): (), reply: Reply<ShardMap>, _: &mut Client<'_, Self>) {
        self.is_waiting = false;
        match reply {
            Reply::Written(MapResponse::Changed(result)) => {
                let answer = Answer::Operated(result.map_err(Objection::Map));
                self.conclude(&operated(answer, self.attempts.is_in_doubt()));
            }
            _ => self.fail(replicated::Error::Unknown(Cause::LeadershipEnded)),
        }
    }

    fn prepared(&self) -> Vec<MapCommand> {
        let changes = [
            Change::AddNode { id: NODE, node: NodeInfo::new("") },
            Change::CreateGroup { id: GroupId(1), members: vec![NODE] },
            Change::Found { partitioning: Partitioning::Order, groups: vec![GroupId(1)] },
            // The move of the first shard has the number of the third change.
            Change::Forget(MoveId(3)),
            Change::Split { at: key(b'b') },
        ];
        changes.map(MapCommand::Change).into()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(HONEST, |view: &View<'_, Self>| {
                view.model.may_have_run != Some(false) || view.state.layout().shard_count() == 2
            }),
            Property::sometimes(UNKNOWN, |view: &View<'_, Self>| {
                view.model.may_have_run == Some(true) && !view.model.has_succeeded
            }),
        ]
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        world()
    }
}
