//! Shards that move while they are written to: the shipped map, three groups, movers and routers.
//!
//! One log orders the entries of the map and of all groups. That is the same as a log for each, since an entry touches only one
//! of them. Reads need no client: after every entry, every group is asked for every key.
//!
//! The keys `a` and `b` form one shard, and `c` another. Group 1 begins with both.

mod actors;
mod arrivals;
mod cluster;
mod disasters;
pub mod fuzz;
mod identity;
mod keeper;
mod operator;
mod properties;
mod steward;
mod writer;

use quorate::id::NodeId;
use quorate::internal::sharding::Request;
use quorate_check::check::{Protocol, by_level};

use actors::{Actors, Plan};
use arrivals::Event;
use disasters::Plot;
use properties::{DISCARDED, FREED, IN_DOUBT, MOVED, ONCE, PAUSED, RENEWED, RETIRED, RETRIED, RETURNED};
use steward::{FORGOTTEN, Incident, NEW_VOTER, RETURNS, UNSTUCK};

/// The shard of `a` moves to group 2.
const AWAY: Plan = Plan::Move(b'a', 2);

/// It returns to group 1.
const BACK: Plan = Plan::Move(b'a', 1);

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    let protocol = Protocol::new("sharding", "live migration of ranges, after Vitess, TiKV and MongoDB")
        .model_world("crash", "a move and a write; a mover or a client crashes", |_| {
            Actors::new(&[AWAY]).writer(&["a"], 2).scope(|scope| scope.crashes(1).goals(&[MOVED]))
        })
        .model_world("writes", "a write and a deletion during a scan of one key at a time", |level| {
            let model = Actors::new(&[AWAY]).chunks(1).writer(&["b", "-a"], by_level(level, 2, 3, 4));
            model.scope(|scope| scope.failures(by_level(level, 0, 1, 1)).goals(&[MOVED, PAUSED]))
        })
        .model_world("backlog", "the stop leaves more writes than fit into one chunk", |_| {
            let model = Actors::new(&[AWAY]).chunks(80).writer(&["a"], 1).writer(&["b", "b"], 2);
            model.scope(|scope| scope.goals(&[PAUSED]))
        })
        .model_world("retry", "a lost or late call, and a retry after the move", |level| {
            let model = Actors::new(&[AWAY]).writer(&["a"], 3);
            model.scope(|scope| scope.failures(by_level(level, 1, 2, 3)).goals(&[RETRIED]))
        })
        .model_world("chunked-retry", "a retry after a move whose chunks hold one item each", |level| {
            let model = Actors::new(&[AWAY]).chunks(1).writer(&["a"], 3);
            model.scope(|scope| scope.failures(by_level(level, 1, 2, 3)).goals(&[RETRIED]))
        })
        .model_world(
            "acknowledged",
            "a late attempt meets its shard again after its number is acknowledged",
            |_| {
                let model = Actors::new(&[AWAY, BACK]).writer(&["a", "b"], 3).resends();
                model.scope(|scope| scope.duplicates(1).goals(&[MOVED, RETURNED]))
            },
        )
        .model_world("two-movers", "two movers, and a write", |level| {
            let model = Actors::new(&[AWAY]).movers(2).writer(&["a"], by_level(level, 1, 2, 3));
            model.scope(|scope| scope.goals(&[PAUSED]))
        })
        .model_world("undo", "a move is undone and begins again; a step comes late", |level| {
            let model = Actors::new(&[AWAY, Plan::Undo, AWAY]).writer(&["-a"], 1);
            model.scope(|scope| scope.failures(by_level(level, 1, 2, 2)).goals(&[DISCARDED, FREED]))
        })
        .model_world("return", "a shard leaves and returns; keys drop one by one", |level| {
            let model = Actors::new(&[AWAY, BACK]).writer(&["-b"], 2).resends();
            model
                .limits(|it| it.max_dropped_keys = 1)
                .scope(|scope| scope.duplicates(by_level(level, 0, 1, 2)).goals(&[RETURNED]))
        });
    steward_worlds(node_worlds(more_worlds(protocol))).model_simulated::<Actors>()
}

fn more_worlds(protocol: Protocol) -> Protocol {
    protocol
        .model_world("eviction", "two sessions, and room for one", |_| {
            evicting(&["a"], 3).scope(|scope| scope.failures(1).goals(&[IN_DOUBT]))
        })
        .model_world("renewal", "an evicted client opens a new session", |_| {
            evicting(&["a", "b"], 3).scope(|scope| scope.goals(&[RENEWED]))
        })
        .model_counterexample(
            "resent",
            "an eviction, and an adapter that sends one attempt twice",
            ONCE,
            |_| evicting(&["a"], 2).resends().scope(|scope| scope.duplicates(1).goals(&[])),
        )
        .model_world("split", "a split separates the keys of a command in doubt", |_| {
            let model = Actors::new(&[Plan::Split(b'b'), AWAY]).writer(&["ab"], 2);
            model.scope(|scope| scope.failures(1).goals(&[IN_DOUBT]))
        })
        .model_world("reshape", "a split and a merge beside a move", |_| {
            let model = Actors::new(&[AWAY, Plan::Split(b'b'), Plan::Merge(b'b')]).writer(&["ab"], 3);
            model.scope(|scope| scope.goals(&[MOVED]))
        })
        .model_world("routes", "two moves over three groups, and stale answers of the map", |level| {
            let model = Actors::new(&[AWAY, Plan::Move(b'a', 3)]).writer(&["a"], 4).whole_layouts();
            model.scope(|scope| scope.lag(by_level(level, 3, 6, 12)).goals(&[MOVED]))
        })
        .model_world("throttle", "a backlog of one write, and chunks in pieces", |level| {
            let model =
                Actors::new(&[AWAY]).pieces(24).writer(&["a", "b"], 3).limits(|it| it.max_backlog = 1);
            model.scope(|scope| scope.failures(by_level(level, 0, 1, 1)).goals(&[MOVED, PAUSED]))
        })
        .model_world("down", "the destination is reported down, and is retired", |_| {
            Actors::new(&[Plan::Down(2), AWAY]).scope(|scope| scope.failures(3).goals(&[RETIRED]))
        })
        .model_world("expiry", "a hold falls due in either group during its move, beside a write", |_| {
            arrivals::world(&[Event::Tick(0), Event::Tick(1), Event::Touch])
        })
        .model_world("versions", "either group is upgraded during a move, and a hold falls due", |_| {
            arrivals::world(&[Event::Upgrade(0), Event::Upgrade(1), Event::Tick(1)])
        })
        .model_world(
            "identity",
            "a node meets another cluster with its ids, during a rolling upgrade",
            |_| identity::world(),
        )
        .model_standard("rivals", "two movers with chunks in pieces, and a write", |_| {
            let model = Actors::new(&[AWAY]).movers(2).pieces(24).long_waits().writer(&["a"], 1);
            model.scope(|scope| scope.goals(&[PAUSED]))
        })
        .model_standard("general", "two movers, an undo, a write, and a crash", |_| {
            let model = Actors::new(&[AWAY, Plan::Undo]).movers(2).writer(&["a"], 1);
            model.scope(|scope| scope.crashes(1).goals(&[DISCARDED]))
        })
}

/// The decisions of a node, beside the protocol of a move.
fn node_worlds(protocol: Protocol) -> Protocol {
    protocol
        .model_world("verdicts", "an attempt is lost, and another one is rejected or its node stops", |_| {
            Actors::new(&[AWAY])
                .writer(&["a"], 2)
                .troubles(1)
                .scope(|scope| scope.failures(1).goals(&[IN_DOUBT, MOVED]))
        })
        .model_world("here", "a write without a number, whose replica stops during a move", |_| {
            Actors::new(&[AWAY])
                .writer(&["a"], 2)
                .here()
                .scope(|scope| scope.failures(1).goals(&[IN_DOUBT, MOVED]))
        })
        .model_world("operator", "the attempts of a merge are lost and rejected", |_| operator::world())
        .model_world("conversion", "a node converts chunks while their destination is upgraded", |_| {
            arrivals::below_level_2()
        })
        .model_world("keeper", "a node follows two moves and leaves; it crashes, or loses its disk", |_| {
            keeper::world()
        })
        .model_world("backup", "a backup while a shard moves away and back", |_| {
            disasters::world(Plot::Backup)
        })
        .model_world("lost-map", "replicas of any age are all that is left", |_| {
            disasters::world(Plot::LostMap)
        })
        .model_world("lost-group", "a group is lost at any step of a move; its recovery may fail", |_| {
            disasters::world(Plot::LostGroup)
        })
        .model_world(
            "old-backup",
            "a group is lost at any step of a move, and restored from an older backup",
            |_| disasters::world(Plot::OldBackup),
        )
        .model_world("silent-source", "a move is undone at any step, and ends without its source", |_| {
            disasters::world(Plot::SilentSource)
        })
}

/// The decisions of the leader of the map.
fn steward_worlds(protocol: Protocol) -> Protocol {
    protocol
        .model_world("dead-node", "a voter dies and returns, across two leaders of the map", |_| {
            let script = [Incident::Stop(NodeId(3)), Incident::NewLeader, Incident::Start(NodeId(3))];
            steward::world(&script, &[NEW_VOTER, RETURNS])
        })
        .model_world("drain", "a voter drains, and the node that should replace it dies", |_| {
            let requests = [Request::Remove(NodeId(3)), Request::Drain(NodeId(3)), Request::Drain(NodeId(2))];
            let mut script = Vec::from(requests.map(Incident::Operate));
            script.push(Incident::Stop(NodeId(4)));
            steward::world(&script, &[FORGOTTEN, UNSTUCK])
        })
        .model_world("zones", "the only node of a zone dies and returns", |_| {
            steward::in_zones(&[Incident::Stop(NodeId(3)), Incident::Start(NodeId(3))], &[NEW_VOTER, RETURNS])
        })
        .model_world("maintenance", "a node is away during its maintenance, and after it", |_| {
            let set = |is_on| Incident::Operate(Request::SetMaintenance(NodeId(3), is_on));
            steward::world(&[set(true), Incident::Stop(NodeId(3)), set(false)], &[NEW_VOTER])
        })
        .model_world(
            "succession",
            "a node dies under one leader, and returns for a moment under the next",
            |_| {
                let node = NodeId(4);
                let script =
                    [Incident::Stop(node), Incident::Succession, Incident::Start(node), Incident::Stop(node)];
                steward::world(&script, &[RETURNS])
            },
        )
        .model_world("dead-drain", "a voter dies during its drain", |_| {
            steward::world(
                &[Incident::Operate(Request::Drain(NodeId(3))), Incident::Stop(NodeId(3))],
                &[FORGOTTEN],
            )
        })
}

/// The second client evicts the session of the first, which has these commands and attempts.
fn evicting(ops: &[&str], attempts: u32) -> Actors {
    Actors::new(&[AWAY]).writer(ops, attempts).writer(&["c"], 1).limits(|it| it.max_sessions = 1)
}
