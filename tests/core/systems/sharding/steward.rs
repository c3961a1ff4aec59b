//! What the leader of the map decides on the way back from a fault, and what it passes on to its successor.

use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::raft::{Status, Term};
use quorate::sharding::{Change, Goals, KeyRange, Layout, MoveId, NodeInfo, Obstacle, Partitioning};
use quorate::time::Time;
use quorate_core::internal::replicated::HostSpace;
use quorate_core::internal::sharding::{
    Agenda, Briefing, BriefingCopy, Hindrance, NodeReport, Steward, Timing,
};

use crate::pure::key;

const GROUP: GroupId = GroupId(1);
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The preferred leader of the only group. It has no vote.
const SUSPECT: NodeId = NodeId(4);
const DELAY_SECONDS: u64 = 20;

struct Fixture {
    layout: Layout,
    steward: Steward,
    term: Term,
    now: Time,
}

fn new_steward() -> Steward {
    Steward::new(Goals::default(), Timing::default(), Partitioning::Order)
}

impl Fixture {
    fn new() -> Self {
        let mut fixture =
            Self { layout: Layout::default(), steward: new_steward(), term: Term(1), now: Time::ZERO };
        fixture.apply((1..=4).map(|id| Change::AddNode { id: NodeId(id), node: NodeInfo::new("").disk(id) }));
        fixture.apply([
            Change::SetVoters(VOTERS.into()),
            Change::SetBalancing(false),
            Change::SetRepairDelay(Some(Duration::from_secs(DELAY_SECONDS))),
            Change::CreateGroup { id: GROUP, members: vec![SUSPECT, NodeId(1), NodeId(2)] },
            Change::Found { partitioning: Partitioning::Order, groups: vec![GROUP] },
        ]);
        let first = fixture.layout.moves().next().unwrap().id;
        fixture.apply([Change::Forget(first)]);
        fixture
    }

    fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            self.layout.apply(&change).unwrap();
        }
    }

    /// The suspect sends heartbeats only if it has a `report`.
    fn pass(&mut self, seconds: u64, report: Option<&NodeReport>) {
        for _ in 0..4 * seconds {
            self.steward.on_tick(&self.layout);
            for node in VOTERS.into_iter().chain(report.map(|_| SUSPECT)) {
                self.steward.on_heartbeat(&self.layout, node, node.0, None, Vec::new());
            }
            report.into_iter().for_each(|report| self.steward.on_report(SUSPECT, report.clone()));
        }
        self.now = self.now.after(Duration::from_secs(seconds));
    }

    fn briefing(&self) -> Briefing {
        self.steward.briefing(self.term, self.now)
    }

    /// Returns the last briefing of the old leader.
    fn elect(&mut self) -> Briefing {
        let last = self.briefing();
        self.steward = new_steward();
        self.term.0 += 1;
        last
    }

    fn brief(&mut self, from: &[NodeId], briefing: &Briefing) {
        from.iter().for_each(|node| self.steward.on_briefing(self.term, *node, briefing.clone()));
    }

    fn agenda(&mut self) -> Agenda {
        self.steward.agenda(&self.layout, &VOTERS.map(|node| (node, Status::Voter)))
    }

    fn changes(&mut self) -> Vec<Change> {
        self.agenda().changes(&mut None)
    }

    fn marks_down(&mut self) -> bool {
        self.changes().contains(&Change::SetDown { node: SUSPECT, is_down: true })
    }
}

#[test]
fn the_delay_adds_up_over_leaders() {
    let mut fixture = Fixture::new();
    for _ in 0..4 {
        let last = fixture.elect();
        fixture.brief(&VOTERS, &last);
        fixture.pass(DELAY_SECONDS / 4, None);
        assert_eq!(fixture.changes(), []);
    }
    fixture.pass(1, None);
    assert!(fixture.marks_down());
}

#[test]
fn two_leaders_do_not_count_the_same_time_twice() {
    let mut fixture = Fixture::new();
    fixture.pass(DELAY_SECONDS - 5, None);
    let deposed = fixture.elect();
    fixture.pass(DELAY_SECONDS - 5, None);
    fixture.brief(&VOTERS, &deposed);
    assert!(!fixture.marks_down());
}

#[test]
fn a_briefing_from_before_a_return_shortens_no_delay() {
    let mut fixture = Fixture::new();
    fixture.pass(DELAY_SECONDS - 1, None);
    let stale = fixture.briefing();
    fixture.pass(1, Some(&NodeReport::default()));
    let fresh = fixture.elect();
    for (node, briefing) in VOTERS.into_iter().zip([&stale, &fresh, &stale]) {
        fixture.brief(&[node], briefing);
        fixture.pass(3, None);
        assert!(!fixture.marks_down(), "{node}");
    }

    // The node returns to the new leader itself, before or after the briefing.
    for [before, after] in [[1, 0], [0, 1]] {
        fixture.elect();
        fixture.pass(before, Some(&NodeReport::default()));
        fixture.brief(&VOTERS, &stale);
        fixture.pass(after, Some(&NodeReport::default()));
        fixture.pass(3, None);
        assert!(!fixture.marks_down());
    }
}

/// A leader of commit 0423ce6b sends no briefings.
#[test]
fn of_an_old_briefing_only_the_voters_remain() {
    let mut fixture = Fixture::new();
    fixture.pass(DELAY_SECONDS - 1, None);
    let mut copy = BriefingCopy::new(4);
    copy.update(fixture.briefing(), fixture.now);
    fixture.pass(DELAY_SECONDS + 1, Some(&NodeReport::default()));
    fixture.elect();
    let old = copy.current(&fixture.layout, &Timing::default(), fixture.now);
    fixture.brief(&VOTERS, &old);
    fixture.pass(5, None);
    assert!(!fixture.marks_down());

    fixture.pass(1, Some(&NodeReport::default()));
    let progress = fixture.agenda().progress();
    assert_eq!(progress.hindrances, [Hindrance::Probation(SUSPECT)]);
    assert!(!progress.is_at_rest(), "the fourth voter is missing");
}

#[test]
fn the_failures_of_a_slow_disk_add_up_over_leaders() {
    let mut fixture = Fixture::new();
    let slow = NodeReport { is_disk_failing: true, ..NodeReport::default() };
    fixture.pass(DELAY_SECONDS - 1, Some(&slow));
    let last = fixture.elect();
    fixture.brief(&VOTERS, &last);
    fixture.pass(2, Some(&slow));
    assert!(fixture.agenda().progress().hindrances.contains(&Hindrance::Unreliable(SUSPECT)));
}

#[test]
fn a_lost_group_without_shards_asks_for_no_recovery() {
    let mut fixture = Fixture::new();
    let empty = GroupId(2);
    fixture.apply([Change::CreateGroup { id: empty, members: vec![SUSPECT, NodeId(2), NodeId(3)] }]);
    for node in [SUSPECT, NodeId(2)] {
        fixture.apply([
            Change::SetDown { node, is_down: true },
            Change::SetDraining { node, is_draining: true },
        ]);
    }
    assert!(fixture.layout.is_lost(empty));
    assert_eq!(fixture.agenda().progress().hindrances, [Hindrance::Lost(GROUP)]);
}

#[test]
fn a_link_has_time_to_open_after_a_restart() {
    let mut fixture = Fixture::new();
    fixture.pass(3, None);
    fixture
        .steward
        .on_report(NodeId(1), NodeReport { unreachable: [SUSPECT].into(), ..NodeReport::default() });
    let is_reported = [2, 2].map(|seconds| {
        fixture.pass(seconds, Some(&NodeReport::default()));
        fixture.agenda().progress().hindrances.contains(&Hindrance::BrokenLink(NodeId(1), SUSPECT))
    });
    assert_eq!(is_reported, [false, true]);
}

#[test]
fn redirects_avoid_a_full_node() {
    let mut fixture = Fixture::new();
    let full = NodeReport { space: Some(HostSpace::new(900, 100, 900, 10)), ..NodeReport::default() };
    fixture.pass(1, Some(&full));
    assert_eq!(fixture.changes(), [Change::SetLeader { group: GROUP, leader: NodeId(1) }]);
}

#[test]
fn a_shard_that_cannot_move_yields_to_the_others() {
    let mut fixture = Fixture::new();
    fixture.apply([Change::Split { at: key("m") }, Change::SetDown { node: SUSPECT, is_down: true }]);
    let tried: [KeyRange; 3] = std::array::from_fn(|_| {
        let mut changes = fixture.changes();
        changes.retain(|change| matches!(change, Change::CreateGroup { .. } | Change::Move { .. }));
        fixture.apply(changes);
        let id = MoveId(fixture.layout.epoch().0);
        let range = fixture.layout.shard_move(id).unwrap().range.clone();
        fixture.steward.on_obstacle(&fixture.layout, GROUP, Obstacle::TooLarge);
        fixture.apply([Change::Undo(id), Change::Forget(id)]);
        fixture.pass(Timing::default().stuck_after.as_secs(), None);
        range
    });
    assert!(tried[0] != tried[1] && tried[0] == tried[2], "{tried:?}");
}
