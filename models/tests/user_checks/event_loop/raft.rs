//! A user's own spec of Raft needs neither a waiver of admission nor a declaration of choices.

use quorate::durable::Recover;
use quorate::id::ClusterId;
use quorate::raft::{Config, Member, Raft, Request};
use quorate_check::hash::fingerprint;
use quorate_check::prelude::*;
use quorate_check::spec::InitialState;
use quorate_check::walk::walk_by;
use quorate_check::world::Rules;

const VOTERS: [NodeId; 2] = [NodeId(0), NodeId(1)];

#[derive(Clone)]
struct TwoVoters;

impl Spec for TwoVoters {
    type Machine = Raft<u64>;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Raft<u64>, RecoverError> {
        Raft::recover(member(me), disk, applied)
    }

    fn check_durable_state(&self, raft: &Raft<u64>, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        raft.check_durable_state(disk)
    }

    fn requests(&self, _: &World<Self>, _: NodeId, _: &mut Vec<Request<u64>>) {}

    fn observe(&self, _: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    /// On an empty disk, a node would draw the id of its store.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disks = VOTERS.map(|me| {
            let mut disk = ImageOf::<Self>::default();
            for record in member(me).registered_records() {
                disk.apply(record).unwrap();
            }
            (disk, 0)
        });
        vec![InitialState { disks: disks.into(), history: () }]
    }
}

fn member(me: NodeId) -> Member {
    Member { me, config: Config::new(ClusterId(1), VOTERS).into() }
}

/// Under a driver, this leader would draw a cluster identity once it has seen the origin of its follower.
#[test]
fn a_leader_draws_no_identity_in_a_world() {
    let rules = Rules::new(TwoVoters, Limits::faults(8, 0, 0));
    let mut has_committed = false;
    for seed in 0..20_u64 {
        let choices = (0..400).map(|at| u16::try_from(fingerprint(&(seed, at)) >> 48).unwrap());
        let walk = walk_by(&rules, choices, |_, _, world| {
            has_committed |= world.machines().all(|raft| raft.commit().0 > 0);
        });
        assert_eq!(walk.report(&rules), None);
    }
    assert!(has_committed);
}
