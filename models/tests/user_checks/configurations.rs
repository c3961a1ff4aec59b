//! Configurations of Raft that a user checks in one call.

use std::sync::atomic::{AtomicU8, Ordering};

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{Config, Notice, Request};
use quorate_check::spec::{Property, ensure};
use quorate_check::world::World;
use quorate_models::raft::{Application, ConfigCheck, RaftSpec};

use super::assert_explained;

fn config(voters: u64) -> Config {
    Config::new(ClusterId(7), (1..=voters).map(NodeId))
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_configuration_holds_on_both_engines() {
    ConfigCheck::new(config(3)).assert_holds();
    ConfigCheck::new(config(1)).with_stateright().assert_holds();
}

#[test]
#[should_panic(expected = "INVALID: max_append_entries is 0")]
fn an_invalid_configuration_names_its_field() {
    let mut config = config(3);
    config.max_append_entries = 0;
    ConfigCheck::new(config).assert_holds();
}

#[test]
#[should_panic(expected = "INVALID: voters is empty")]
fn a_configuration_without_voters_fails() {
    ConfigCheck::new(config(0)).assert_holds();
}

#[test]
#[should_panic(expected = "INCOMPLETE: the search stopped")]
fn a_configuration_with_too_many_states_fails() {
    ConfigCheck::new(config(3)).max_states(0).assert_holds();
}

const ONLY_COMMANDS: &str = "each entry is a command";

/// It overlooks that a new leader commits an entry without a command.
#[derive(Clone, Debug)]
struct Naive;

impl Application for Naive {
    type Command = u8;
    type Replica = ();

    fn requests(&self, _: &World<RaftSpec<Self>>, _: NodeId, requests: &mut Vec<Request<u8>>) {
        requests.push(Request::Propose { id: RequestId(0), commands: [7].into_iter().collect() });
    }

    fn on_notice(&self, (): &mut (), notice: &Notice<u8>) -> Result<(), &'static str> {
        let Notice::Committed { first, entries } = notice else { return Ok(()) };
        ensure(first.0 == 1 || entries.iter().all(|entry| entry.command().is_some()), ONLY_COMMANDS)
    }

    fn properties(&self) -> Vec<Property<RaftSpec<Self>>> {
        vec![Property::observed(ONLY_COMMANDS)]
    }
}

#[test]
fn a_violation_in_a_configuration_is_explained() {
    let check = ConfigCheck::with_application(config(3), Naive);
    let words = ["in the world `failover`", ONLY_COMMANDS, "timer election", "\nn1: leader"];
    assert_explained(|| check.clone().assert_holds(), &words);
    assert_explained(|| check.with_stateright().assert_holds(), &words);
}

const AT_MOST_ONE: &str = "at most one command is applied";
const AT_MOST_THREE: &str = "at most three commands are applied";
const THREE: &str = "three commands are applied";

/// Each replica counts the commands.
#[derive(Clone, Debug)]
struct Counting {
    allows_several: bool,
}

impl Application for Counting {
    type Command = u8;
    type Replica = u8;

    fn requests(&self, world: &World<RaftSpec<Self>>, _: NodeId, requests: &mut Vec<Request<u8>>) {
        requests.push(Request::Propose {
            id: RequestId(world.spent().requests),
            commands: [7].into_iter().collect(),
        });
    }

    fn on_notice(&self, count: &mut u8, notice: &Notice<u8>) -> Result<(), &'static str> {
        let Notice::Committed { entries, .. } = notice else { return Ok(()) };
        entries.iter().filter_map(|entry| entry.command()).for_each(|_| *count += 1);
        ensure(self.allows_several || *count <= 1, AT_MOST_ONE)
    }

    fn properties(&self) -> Vec<Property<RaftSpec<Self>>> {
        let has_three = |world: &World<RaftSpec<Self>>| world.history().replicas.contains(&3);
        let is_few = |world: &World<RaftSpec<Self>>| world.history().replicas.iter().all(|count| *count <= 3);
        vec![
            Property::observed(AT_MOST_ONE),
            Property::sometimes(THREE, has_three),
            Property::always(AT_MOST_THREE, is_few),
        ]
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn an_application_meets_two_commands() {
    let check = ConfigCheck::with_application(config(2), Counting { allows_several: false });
    assert_explained(|| check.assert_holds(), &["in the world `commands`", AT_MOST_ONE]);
}

#[test]
#[should_panic(expected = "NEVER REACHED: three commands are applied")]
fn some_world_must_reach_each_goal_of_an_application() {
    ConfigCheck::with_application(config(1), Counting { allows_several: true }).assert_holds();
}

#[test]
fn one_world_suffices_for_a_goal_of_an_application() {
    ConfigCheck::with_application(config(1), Counting { allows_several: true })
        .max_commands(3)
        .assert_holds();
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_false_invariant_of_an_application_fails() {
    let check = ConfigCheck::with_application(config(1), Counting { allows_several: true }).max_commands(4);
    assert_explained(|| check.assert_holds(), &["VIOLATED", AT_MOST_THREE]);
}

/// It counts as [`Counting`] does, and three commands are a premise.
#[derive(Clone, Debug)]
struct Expecting {
    is_pure: bool,
}

impl Application for Expecting {
    type Command = u8;
    type Replica = u8;

    fn requests(&self, world: &World<RaftSpec<Self>>, _: NodeId, requests: &mut Vec<Request<u8>>) {
        let id = RequestId(world.spent().requests);
        requests.push(Request::Propose { id, commands: [7].into_iter().collect() });
    }

    fn on_notice(&self, count: &mut u8, notice: &Notice<u8>) -> Result<(), &'static str> {
        static CALLS: AtomicU8 = AtomicU8::new(0);
        if !self.is_pure {
            *count = CALLS.fetch_add(1, Ordering::Relaxed) % 100;
        }
        Counting { allows_several: true }.on_notice(count, notice)
    }

    fn properties(&self) -> Vec<Property<RaftSpec<Self>>> {
        let property = Property::<RaftSpec<Self>>::observed(THREE);
        vec![property.with_premise(|_, history| history.replicas.contains(&3))]
    }
}

#[test]
#[should_panic(expected = "NEVER REACHED: three commands are applied")]
fn some_world_must_meet_each_premise_of_an_application() {
    ConfigCheck::with_application(config(1), Expecting { is_pure: true }).assert_holds();
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn one_world_suffices_for_a_premise_of_an_application() {
    ConfigCheck::with_application(config(1), Expecting { is_pure: true }).max_commands(4).assert_holds();
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn the_steps_of_an_application_are_repeated() {
    ConfigCheck::with_application(config(1), Expecting { is_pure: false }).assert_holds();
}
