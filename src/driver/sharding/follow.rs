//! What every node does in the background: it serves calls, registers itself, and follows the layout.

use std::sync::Arc;
use std::time::Instant;

use super::link::{Answer, MapCall};
use super::shared::Shared;
use super::{Objection, route};
use crate::driver::lock;
use crate::driver::service::{Condition, Service};
use crate::id::GroupId;
use crate::sharding::{Change, Layout, ShardMap};

pub(super) async fn serve_calls(shared: Arc<Shared>) {
    while let Some((from, id, call)) = shared.link.next_call().await {
        let (outcome, server) = (shared.serve(from, call), Arc::clone(&shared));
        shared.executor.spawn(async move { server.link.answer(from, id, outcome.await) });
    }
    shared.stop(None);
}

/// Sends heartbeats to the leader of the map. Each answer carries what has changed.
pub(super) async fn follow(shared: Arc<Shared>) {
    let (mut halted, mut checked) = (Vec::new(), Instant::now());
    while !shared.executor.is_closed() {
        if checked.elapsed() >= shared.timing.report_interval {
            (halted, checked) = (halted_groups(&shared), Instant::now());
        }
        let joining = lock(&shared.map).as_ref().and_then(Service::joining_store);
        let call = MapCall::Follow {
            epoch: shared.layout().epoch(),
            disk: shared.info.disk,
            joining,
            halted: halted.clone(),
        };
        let Ok((Answer::News(news), _)) = shared.call_map(call).await else {
            shared.executor.sleep(shared.timing.heartbeat_interval).await;
            continue;
        };
        lock(&shared.contacts).silent = news.silent.into_iter().filter(|node| *node != shared.me).collect();
        shared.adopt(news.update);
        if news.is_invited && lock(&shared.map).is_none() {
            shared.view.change(|view| view.is_invited = true);
        }
    }
}

fn halted_groups(shared: &Shared) -> Vec<GroupId> {
    let stopped = shared.health().into_iter().filter(|(_, health)| health.condition == Condition::Stopped);
    let is_stopping = shared.view.read(|view| view.is_stopping);
    stopped.filter(|_| !is_stopping).map(|(group, _)| group).collect()
}

/// Adopts the layout of this node's replica of the map, which works without a leader too.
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
        shared.adopt(update);
    }
}

/// Adds this node to the layout, or updates its description. It does so once for each start.
pub(super) async fn register(shared: Arc<Shared>, is_founder: bool) {
    if !shared.was_member
        && let Some(objection) = misfit(&shared, is_founder).await
    {
        return shared.reject(objection);
    }
    while !is_registered(&shared, &shared.layout()) {
        match shared.change(Change::AddNode { id: shared.me, node: shared.info.clone() }).await {
            Ok(Ok(_)) => break,
            // A node that has left learns that from the layout.
            Ok(Err(_)) if shared.was_member => return,
            Ok(Err(_)) => return shared.reject(Objection::IdInUse(shared.me)),
            Err(_) if shared.executor.is_closed() => return,
            Err(_) => shared.executor.sleep(shared.timing.heartbeat_interval).await,
        }
    }
    // With a session at hand, writes continue while the map is down.
    route::open_session(&shared).await;
}

/// Why a new node must not add itself. A false founder has a map of its own, so it could never vote in the real one.
async fn misfit(shared: &Arc<Shared>, is_founder: bool) -> Option<Objection> {
    let is_founded = loop {
        match shared.call_map(MapCall::Progress).await {
            Ok((Answer::Progress(progress), _)) => break progress.shards > 0,
            _ if shared.executor.is_closed() => return None,
            _ => shared.executor.sleep(shared.timing.heartbeat_interval).await,
        }
    };
    let layout = shared.layout_with(|layout| !is_founded || layout.shard_count() > 0).await.ok();
    let layout = layout.filter(|layout| layout.shard_count() > 0)?;
    let (me, own, cluster) = (shared.me, shared.partitioning, layout.partitioning());
    if own != cluster {
        return Some(Objection::OtherPartitioning { own, cluster });
    }
    // The first shards wait for all founders.
    (is_founder && layout.node(me).is_none() && !layout.is_removed(me)).then_some(Objection::NotJoining(me))
}

pub(super) fn is_registered(shared: &Shared, layout: &Layout) -> bool {
    let own = &shared.info;
    layout.node(shared.me).is_some_and(|node| {
        (node.disk, &node.address, &node.domain, &node.label)
            == (own.disk, &own.address, &own.domain, &own.label)
    })
}
