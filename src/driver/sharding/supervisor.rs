//! What the leader of the map does: it answers heartbeats and operators, and submits the changes of the steward and the planner.

use std::sync::Arc;

use super::Objection;
use super::follow::refresh;
use super::shared::Shared;
use crate::driver::runtime::{either, lock};
use crate::driver::service::{Leadership, Service};
use crate::id::NodeId;
use crate::internal::sharding::{Agenda, Answer, Failure, MapCall, Outcome, Request, Steward};
use crate::replicated::Cause;
use crate::sharding::{Change, Epoch, Layout, MapCommand, MapError, MapResponse, ShardMap};

/// Runs a steward whenever this replica leads the map. Returns when the replica stops.
pub(super) async fn run(shared: Arc<Shared>, map: Service<ShardMap>) {
    while let Ok(leadership) = map.leadership().await {
        refresh(&shared, &map).await;
        let mut steward =
            Steward::new(shared.goals.clone(), shared.timing.clone(), shared.profile.partitioning);
        steward.on_briefing(leadership.term(), shared.profile.id, shared.last_briefing());
        *lock(&shared.office) = Some((leadership.clone(), steward.restoring(shared.is_restoring)));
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
        return Err(Failure::not_leader(shared.map_leader(), &shared.layout()));
    };
    let office = Office { shared: Arc::clone(&shared), map, leadership };
    Ok(match call {
        MapCall::Command(command) => Answer::Map(office.write(command).await?),
        MapCall::Follow { epoch, disk, joining, halted } => {
            office.steward(|steward| steward.on_heartbeat(&shared.layout(), from, disk, joining, halted))?;
            shared.await_news(epoch, shared.timing.heartbeat_interval).await;
            let update = office.map.read_local(epoch).await?;
            Answer::News(office.steward(|steward| steward.news(&shared.layout(), from, update))?)
        }
        MapCall::Operate(request) => Answer::Operated(office.operate(request).await?),
        MapCall::Obstructed(group, obstacle) => {
            office.steward(|steward| steward.on_obstacle(&shared.layout(), group, obstacle))?;
            Answer::Noted
        }
        MapCall::Progress => {
            let progress = office.agenda(&*office.current().await?)?.progress();
            Answer::of_progress(progress)
        }
        MapCall::Report(report) => {
            office.steward(|steward| steward.on_report(from, report))?;
            Answer::Noted
        }
        MapCall::Brief(report, briefing) => Answer::Briefing(office.steward(|steward| {
            steward.on_report(from, report);
            steward.on_briefing(office.leadership.term(), from, *briefing);
            steward.briefing(office.leadership.term(), shared.executor.now())
        })?),
        MapCall::Pause => {
            let layout = office.current().await?;
            Answer::Paused(office.steward(|steward| steward.pause(from, &layout))?)
        }
        MapCall::Resume => {
            office.steward(|steward| steward.resume(from))?;
            Answer::Noted
        }
    })
}

/// The handles that we need to act as the leader of the map, during one leadership.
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

    fn agenda(&self, layout: &Layout) -> Result<Agenda, Failure> {
        let members: Vec<_> = self.map.members().iter().map(|member| (member.node, member.status)).collect();
        self.steward(|steward| steward.agenda(layout, &members))
    }

    async fn write(&self, command: MapCommand) -> Result<MapResponse, Failure> {
        self.map.write_as_leader(&self.leadership, command).await.map_err(Failure::of_leader)
    }

    async fn change(&self, change: Change) -> Result<Result<Epoch, MapError>, Failure> {
        match self.write(MapCommand::Change(change)).await? {
            MapResponse::Changed(result) => Ok(result),
            _ => Err(Failure::AnswerNotSent),
        }
    }

    /// Returns an up-to-date layout, by a linearizable read.
    async fn current(&self) -> Result<Arc<Layout>, Failure> {
        self.shared.adopt(self.map.read(self.shared.layout().epoch()).await?);
        Ok(self.shared.layout())
    }

    async fn count_time(&self) {
        let Shared { executor, timing, .. } = &*self.shared;
        while !executor.is_closed() {
            executor.sleep(timing.heartbeat_interval).await;
            let _ = self.steward(|steward| steward.on_tick(&self.shared.layout()));
        }
    }

    async fn work(&self) {
        let shared = &self.shared;
        let mut at_rest = None;
        while !shared.executor.is_closed() {
            let layout = shared.layout();
            let Ok(agenda) = self.agenda(&layout) else { return };
            for change in agenda.changes(&mut at_rest) {
                if self.change(change).await.is_err() {
                    break;
                }
            }
            if let Some(change) = agenda.member_change() {
                _ = self.map.change_members([change]).await;
            }
            refresh(shared, &self.map).await;
            shared.await_news(layout.epoch(), shared.timing.heartbeat_interval).await;
        }
    }

    async fn operate(&self, request: Request) -> Result<Result<Epoch, Objection>, Failure> {
        // Handle one drain or removal at a time. Two that were checked against the same layout could each
        // pass, and together leave too few nodes.
        let is_leaving = matches!(request, Request::Drain(_) | Request::Remove(_));
        let _turn = if is_leaving { Some(Turn::take(&self.shared).await?) } else { None };
        let layout = self.current().await?;
        let changes = match self.steward(|steward| steward.resolve(request, &layout))? {
            Ok(changes) => changes,
            Err(objection) => return Ok(Err(objection)),
        };
        let mut result = Ok(layout.epoch());
        for (applied, change) in changes.into_iter().enumerate() {
            if result.is_ok() {
                result = self.change(change).await.map_err(|failure| failure.after_changes(applied))?;
            }
        }
        Ok(result.map_err(Objection::Map))
    }
}

/// An async lock guard, held while a drain or a removal is checked against the layout and its changes are
/// submitted.
struct Turn<'a>(&'a Shared);

impl<'a> Turn<'a> {
    async fn take(shared: &'a Shared) -> Result<Self, Failure> {
        let taken =
            shared.view.until(|view| (!core::mem::replace(&mut view.is_operating, true)).then_some(()));
        match shared.executor.timeout(shared.timing.request_timeout, taken).await {
            Some(()) => Ok(Self(shared)),
            None => Err(Failure::not_applied(Cause::TimedOut)),
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.view.change(|view| view.is_operating = false);
    }
}
