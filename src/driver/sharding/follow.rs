//! What every node does in the background: it serves calls, registers itself, and follows the layout.

use std::sync::Arc;

use super::shared::Shared;
use super::{Objection, route};
use crate::driver::runtime::lock;
use crate::driver::service::{Condition, Service};
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, Call, Failure, Follower, MapCall, NodeReport, Reaction, may_call, report_interval,
};
use crate::sharding::ShardMap;

pub(super) async fn serve_calls(shared: Arc<Shared>) {
    while let Some((from, standing, id, call)) = shared.link.next_call().await {
        if !may_call(from, standing, &call, &shared.link.gate.lock()) {
            shared.link.answer(from, id, Err(Failure::ABSENT));
            continue;
        }
        let outcome = shared.serve(from, call);
        let server = Arc::clone(&shared);
        shared.executor.spawn(async move { server.link.answer(from, id, outcome.await) });
    }
    shared.stop(None);
}

/// Sends heartbeats to the leader of the map, and adopts the layout changes that come back in the answers.
pub(super) async fn follow(shared: Arc<Shared>) {
    let Shared { executor, link, profile, timing, .. } = &*shared;
    let mut follower = Follower::new(executor.now());
    while !executor.is_closed() {
        let halted = follower.halted(timing, executor.now(), || halted_groups(&shared));
        let joining = lock(&shared.map).as_ref().and_then(Service::joining_store);
        let disk = lock(&shared.checkup).proven_disk(profile.info.disk, timing, executor.now());
        let call = MapCall::Follow { epoch: shared.layout().epoch(), disk, joining, halted };
        let answer = shared.call_map(call).await;
        let error = answer.as_ref().err().cloned();
        // If the map does not answer, also try the nodes that are connected to us. Do that only if we know
        // our cluster's identity, because otherwise we would adopt the identity of any cluster that answers.
        let is_astray = error.is_some() && link.gate.lock().affiliation().identity.is_some();
        let peers = if is_astray { connected_peers(&shared) } else { Vec::new() };
        lock(&shared.contacts).set_peers(peers);
        if shared.view.read(|view| view.map_error != error) {
            shared.view.change(|view| view.map_error = error);
        }
        let reaction = match answer {
            Ok((Answer::News(news), _)) => {
                Follower::on_news(news, profile, &link.gate.lock(), &mut lock(&shared.contacts))
            }
            _ => Reaction::Ignore(None),
        };
        match reaction {
            Reaction::Adopt { update, is_invited } => {
                shared.adopt(update);
                let layout = shared.layout();
                let awaited = follower.survey(&mut link.gate.lock(), &layout, timing, executor.now());
                awaited.into_iter().for_each(|node| link.probe(node));
                if is_invited && lock(&shared.map).is_none() {
                    shared.view.change(|view| view.is_invited = true);
                }
            }
            Reaction::Ignore(stranger) => {
                stranger.into_iter().for_each(|node| link.gate.report(node));
                executor.sleep(timing.heartbeat_interval).await;
            }
            Reaction::Stop(objection) => return shared.reject(objection),
        }
    }
}

/// Periodically sends the leader of the map a report with what heartbeats do not carry: this node's disk
/// space and health, its broken links, and the groups that it leads.
pub(super) async fn report(shared: Arc<Shared>) {
    let Shared { executor, host, profile, timing, .. } = &*shared;
    while !executor.is_closed() {
        let next = executor.now().after(report_interval(timing));
        lock(&shared.captures).expire(executor.now());
        let layout = shared.layout();
        let others = layout.nodes().map(|(node, _)| node).filter(|node| *node != profile.id);
        let unreachable = lock(&shared.checkup).on_links(others.map(|node| (node, host.reaches(node))));
        let relayed = core::mem::take(&mut *lock(&shared.link.relayed));
        relayed.into_iter().for_each(|(author, relay)| lock(&shared.checkup).on_relayed(author, relay));
        let detours = lock(&shared.checkup).detours(|node| host.has_answered(node));
        host.set_detours(detours);
        let led = shared.health().into_iter().filter(|(_, health)| {
            health.status.leader == Some(profile.id) && health.condition != Condition::Stopped
        });
        let report = NodeReport {
            epoch: layout.epoch(),
            space: host.space(),
            is_disk_failing: lock(&shared.checkup).is_disk_failing(timing, executor.now()),
            unreachable,
            led: led.map(|(group, _)| group).collect(),
        };
        // Make just one attempt, at the last known leader. The heartbeat task finds a new leader, and the
        // next report makes up for a lost one.
        let leader = lock(&shared.contacts).leader();
        if let Some(leader) = leader {
            send_report(&shared, leader, report).await;
        }
        executor.sleep_until(next).await;
    }
}

async fn send_report(shared: &Arc<Shared>, leader: NodeId, report: NodeReport) {
    let Shared { executor, host, timing, .. } = &**shared;
    let is_direct = leader == host.id() || host.reaches(leader);
    if !is_direct {
        drop(shared.ask_for_map(leader, MapCall::Report(report), report_interval(timing)).await);
        return;
    }
    let call = Call::Map(MapCall::Brief(report, Box::new(shared.last_briefing())));
    if let Ok(Answer::Briefing(briefing)) = shared.call(leader, call, report_interval(timing)).await {
        lock(&shared.briefing).update(briefing, executor.now());
    }
}

fn connected_peers(shared: &Shared) -> Vec<NodeId> {
    shared.host.health().peers.iter().filter(|peer| peer.is_connected).map(|peer| peer.node).collect()
}

fn halted_groups(shared: &Shared) -> Vec<GroupId> {
    let stopped = shared
        .health()
        .into_iter()
        .filter(|(_, health)| matches!(health.condition, Condition::Stopped | Condition::Diverged));
    let is_stopping = shared.view.read(|view| view.is_stopping);
    stopped.filter(|_| !is_stopping).map(|(group, _)| group).collect()
}

/// Adopts each new layout from this node's own replica of the map. Unlike heartbeats, this also works while
/// the map has no leader.
pub(super) async fn mirror(shared: Arc<Shared>, map: Service<ShardMap>) {
    loop {
        let seen = map.applied();
        refresh(&shared, &map).await;
        if map.applied_after(seen).await.is_err() {
            return;
        }
    }
}

pub(super) async fn refresh(shared: &Shared, map: &Service<ShardMap>) {
    if let Ok(update) = map.read_local(shared.layout().epoch()).await {
        // Learn the cluster's identity only once an entry has been applied. Until the first commit, a new
        // leader may still replace it.
        let health = map.health();
        let identity = health.cluster_identity.filter(|_| health.status.applied.index.0 > 0);
        shared.link.gate.lock().learn(identity);
        shared.adopt(update);
    }
}

/// Adds this node to the layout, or updates its address, domain and label. Runs once after each start.
pub(super) async fn register(shared: Arc<Shared>) {
    let profile = &shared.profile;
    if !profile.was_member
        && let Some(objection) = misfit(&shared).await
    {
        return shared.reject(objection);
    }
    while let Some(change) = profile.registration(&shared.layout()) {
        match shared.change(change).await {
            Ok(Ok(_)) => break,
            Ok(Err(_)) => return profile.on_refused_registration().map_or((), |it| shared.reject(it)),
            Err(_) if shared.executor.is_closed() => return,
            Err(_) => shared.executor.sleep(shared.timing.heartbeat_interval).await,
        }
    }
    // Open a session now instead of at the first write, so that writes work even if the map goes down before
    // then.
    route::open_session(&shared).await;
}

/// Checks whether a new node may join, and returns the objection if not. The check needs a founded layout, so
/// if the leader of the map reports any shards, we first wait until our layout has them too.
async fn misfit(shared: &Arc<Shared>) -> Option<Objection> {
    let is_founded = loop {
        match shared.call_map(MapCall::Progress).await.map(|(answer, _)| answer.into_progress()) {
            Ok(Some(progress)) => break progress.shards > 0,
            _ if shared.executor.is_closed() => return None,
            _ => shared.executor.sleep(shared.timing.heartbeat_interval).await,
        }
    };
    let layout = shared.layout_with(|layout| !is_founded || layout.shard_count() > 0).await.ok()?;
    shared.profile.misfit(&layout)
}
