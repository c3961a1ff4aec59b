//! What the leader of the map does: it answers heartbeats and operators, and submits the changes of the steward and the planner.

use std::sync::Arc;

use super::executor::either;
use super::follow::refresh;
use super::link::{Answer, Failure, MapCall, News, Outcome};
use super::shared::Shared;
use super::steward::{Request, Steward, VoterStep, founding};
use super::{Objection, Progress};
use crate::driver::lock;
use crate::driver::service::{Leadership, Service};
use crate::id::NodeId;
use crate::raft::Status;
use crate::replicated::{self, Cause};
use crate::sharding::{Change, Epoch, Layout, MapCommand, MapError, MapResponse, Plan, ShardMap, plan};

/// Runs until the replica stops.
pub(super) async fn run(shared: Arc<Shared>, map: Service<ShardMap>) {
    while let Ok(leadership) = map.leadership().await {
        refresh(&shared, &map).await;
        *lock(&shared.office) = Some((leadership.clone(), Steward::default()));
        let office = Office { shared: Arc::clone(&shared), map: map.clone(), leadership };
        either(async { _ = office.leadership.ended().await }, either(office.count_time(), office.work()))
            .await;
        *lock(&shared.office) = None;
        if shared.executor.is_closed() {
            return;
        }
    }
}

pub(super) async fn serve(shared: Arc<Shared>, from: NodeId, call: MapCall) -> Outcome {
    let leadership = lock(&shared.office).as_ref().map(|(leadership, _)| leadership.clone());
    let map = lock(&shared.map).clone();
    let Some((map, leadership)) = map.zip(leadership.filter(Leadership::is_current)) else {
        let (leader, layout) = (shared.map_leader(), shared.layout());
        return Err(Failure::NotLeader(
            leader.and_then(|id| Some((id, Arc::clone(&layout.node(id)?.address)))),
        ));
    };
    let office = Office { shared, map, leadership };
    let (shared, map) = (&office.shared, &office.map);
    match call {
        MapCall::Command(command) => Ok(Answer::Map(office.write(command).await?)),
        MapCall::Follow { epoch, disk, joining, halted } => {
            let layout = shared.layout();
            if layout.node(from).is_some_and(|node| node.disk == disk) {
                office.steward(|steward| steward.on_heartbeat(from, joining, halted))?;
            }
            shared.await_news(epoch, shared.timing.heartbeat_interval).await;
            let update = map.read_local(epoch).await?;
            let (silent, invited) =
                office.steward(|it| (it.silent(&shared.layout(), &shared.timing), it.invited))?;
            Ok(Answer::News(News { update, silent, is_invited: invited == Some(from) }))
        }
        MapCall::Operate(request) => office.operate(request).await.map(Answer::Operated),
        MapCall::Obstructed(group, obstacle) => office
            .steward(|steward| steward.on_obstacle(group, obstacle, &shared.timing))
            .map(|()| Answer::Noted),
        MapCall::Progress => office.progress().await.map(Answer::Progress),
    }
}

/// What the steward has decided.
struct Agenda {
    changes: Vec<Change>,
    step: Option<VoterStep>,
    silent: Vec<NodeId>,
}

/// One leadership of the map.
struct Office {
    shared: Arc<Shared>,
    map: Service<ShardMap>,
    leadership: Leadership,
}

impl Office {
    fn steward<R>(&self, consult: impl FnOnce(&mut Steward) -> R) -> Result<R, Failure> {
        let mut office = lock(&self.shared.office);
        office.as_mut().map(|(_, steward)| consult(steward)).ok_or(Failure::NotLeader(None))
    }

    fn members(&self) -> Vec<(NodeId, Status)> {
        self.map.members().iter().map(|member| (member.node, member.status)).collect()
    }

    async fn write(&self, command: MapCommand) -> Result<MapResponse, Failure> {
        self.map.write_as_leader(&self.leadership, command).await.map_err(|error| match error {
            replicated::Error::NotApplied(Cause::LeadershipEnded) => Failure::NotLeader(None),
            replicated::Error::Unknown(Cause::LeadershipEnded) => Failure::SILENCE,
            error => error.into(),
        })
    }

    async fn change(&self, change: Change) -> Result<Result<Epoch, MapError>, Failure> {
        match self.write(MapCommand::Change(change)).await? {
            MapResponse::Changed(result) => Ok(result),
            _ => Err(Failure::AnswerNotSent),
        }
    }

    /// The layout with every change that has been committed.
    async fn current(&self) -> Result<Arc<Layout>, Failure> {
        self.shared.adopt(self.map.read(self.shared.layout().epoch()).await?);
        Ok(self.shared.layout())
    }

    async fn count_time(&self) {
        let Shared { executor, timing, .. } = &*self.shared;
        while !executor.is_closed() {
            executor.sleep(timing.heartbeat_interval).await;
            let _ = self.steward(|steward| steward.on_tick(&self.shared.layout(), timing.heartbeat_interval));
        }
    }

    async fn work(&self) {
        let shared = &self.shared;
        let mut at_rest = None;
        while !shared.executor.is_closed() {
            let (layout, members) = (shared.layout(), self.members());
            let Ok(Agenda { mut changes, step, silent }) = self.decide(&layout, &members) else { return };
            // A silent node may return, and a group with it would not form. So the planner waits until it is up or down.
            let is_certain = silent.iter().all(|node| layout.node(*node).is_some_and(|node| node.is_down));
            if changes.is_empty() && is_certain && at_rest != Some(layout.epoch()) {
                changes = self.plan(&layout, &members).changes;
                at_rest = changes.is_empty().then_some(layout.epoch());
            }
            for change in changes {
                if self.change(change).await.is_err() {
                    break;
                }
            }
            if let Some(VoterStep::Change(change)) = step {
                _ = self.map.change_members([change]).await;
            }
            refresh(shared, &self.map).await;
            shared.await_news(layout.epoch(), shared.timing.heartbeat_interval).await;
        }
    }

    fn decide(&self, layout: &Layout, members: &[(NodeId, Status)]) -> Result<Agenda, Failure> {
        let Shared { goals, timing, .. } = &*self.shared;
        self.steward(|steward| {
            let step = steward.voter_step(layout, members, goals).filter(|_| layout.shard_count() > 0);
            steward.invited = if let Some(VoterStep::Invite(node)) = step { Some(node) } else { None };
            Agenda {
                changes: steward.upkeep(layout, members, timing),
                step,
                silent: steward.silent(layout, timing),
            }
        })
    }

    fn plan(&self, layout: &Layout, members: &[(NodeId, Status)]) -> Plan {
        let Shared { goals, partitioning, .. } = &*self.shared;
        let mut plan = plan(layout, goals);
        if layout.shard_count() == 0 {
            let founders: Vec<_> = members.iter().map(|(node, _)| *node).collect();
            plan.changes = founding(layout, &founders, goals, *partitioning);
        }
        plan
    }

    async fn operate(&self, request: Request) -> Result<Result<Epoch, Objection>, Failure> {
        let (layout, Shared { goals, timing, .. }) = (self.current().await?, &*self.shared);
        let changes = match self.steward(|steward| steward.resolve(request, &layout, goals, timing))? {
            Ok(changes) => changes,
            Err(objection) => return Ok(Err(objection)),
        };
        let mut result = Ok(layout.epoch());
        for change in changes {
            if result.is_ok() {
                result = self.change(change).await?;
            }
        }
        Ok(result.map_err(Objection::Map))
    }

    async fn progress(&self) -> Result<Progress, Failure> {
        let (layout, members) = (self.current().await?, self.members());
        let Agenda { changes: upkeep, step, silent } = self.decide(&layout, &members)?;
        let Plan { changes, shortfalls, .. } = self.plan(&layout, &members);
        let (down, silent) =
            silent.into_iter().partition(|id| layout.node(*id).is_some_and(|node| node.is_down));
        Ok(Progress {
            epoch: layout.epoch(),
            shards: layout.shard_count(),
            moves: layout.moves().count(),
            planned: changes.len() + upkeep.len() + usize::from(step.is_some()),
            leaving: layout.nodes().filter(|(_, node)| node.is_draining).map(|(id, _)| id).collect(),
            silent,
            down,
            halted: self.steward(|steward| steward.halted(&layout))?,
            shortfalls,
            obstacles: self.steward(|steward| steward.obstacles())?,
        })
    }
}
