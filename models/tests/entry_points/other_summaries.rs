//! The entry points that search no world print a summary too, which lists only what they have checked.

use quorate::id::NodeId;
use quorate_check::actor::MachineActor;
use quorate_check::check::{Check, Level, Protocol, RunOptions};
use quorate_check::cli::Registry;
use quorate_check::crdt::{self, Bounds, HistoryCheck, MERGE, ORDER, Origin, Replicated, VIEW, Visible};
use quorate_check::fuzz::{self, subject::AnyMachine};
use quorate_check::history::{self, BUDGET, Key, Recorder, Register, RegisterOperation, RegisterOutcome};
use quorate_check::spec::Spec;
use quorate_check::stateright::Model;
use quorate_check::stateright::actor::ActorModel;

use super::bytes;
use super::courier::{CLAIM, Flaw};
use super::fuzzed_choices::Gambler;
use super::sketch::Sketch;
use super::summary::printed;

/// A flag that can only be raised. It has `merge` and `expected` only if `IS_COMPLETE`.
struct Flag<const IS_COMPLETE: bool>;

impl<const IS_COMPLETE: bool> Replicated for Flag<IS_COMPLETE> {
    type State = bool;
    type Op = ();
    type Delta = ();
    type View = bool;

    fn ops(&self) -> Vec<()> {
        vec![()]
    }

    fn apply(&self, state: &mut bool, _: Origin, (): &()) -> Option<()> {
        *state = true;
        Some(())
    }

    fn join(&self, state: &mut bool, (): &()) {
        *state = true;
    }

    fn merge(&self, state: &mut bool, other: &bool) -> bool {
        *state |= *other;
        IS_COMPLETE
    }

    fn view(&self, state: &bool) -> bool {
        *state
    }

    fn expected(&self, seen: &Visible<'_, ()>) -> Option<bool> {
        IS_COMPLETE.then(|| seen.all().count() > 0)
    }
}

fn check_flag<const IS_COMPLETE: bool>() {
    const BOUNDS: Bounds = Bounds { replicas: 2, changes: 3 };
    crdt::assert_holds(Flag::<IS_COMPLETE>, BOUNDS);
    crdt::assert_holds_with_stateright(Flag::<IS_COMPLETE>, BOUNDS);
    crdt::exhaustive(&Flag::<IS_COMPLETE>, BOUNDS).unwrap();
    for seed in 0..3 {
        crdt::random(&Flag::<IS_COMPLETE>, BOUNDS, seed, 10).unwrap();
        crdt::from_bytes(&Flag::<IS_COMPLETE>, &[0, 0, 0, 1, 0, 0]).unwrap();
    }
    let check: &dyn Check =
        &HistoryCheck::new("flag", "histories", "", Flag::<IS_COMPLETE>, |_: Level| BOUNDS);
    check.assert_holds(&RunOptions::default());
}

#[test]
fn each_crdt_check_lists_the_rules_that_it_evaluated() {
    let checks = || {
        check_flag::<false>();
        check_flag::<true>();
    };
    let Some(output) = printed(checks) else { return };
    let counts = [ORDER, "Replicated::violated", MERGE, VIEW].map(|words| output.matches(words).count());
    assert_eq!(counts, [12, 12, 6, 6], "{output}");
}

#[test]
fn a_machine_without_request_keys_claims_no_answers() {
    let run = || fuzz::assert_ok(fuzz::steps::<AnyMachine<Gambler<1, false>>>(&[0; 2]));
    let Some(output) = printed(run) else { return };
    assert!(output.contains("recovery restores") && !output.contains("answered"), "{output}");
}

#[test]
fn a_decoder_is_summarised_once() {
    let run = |seed| fuzz::assert_ok(fuzz::seal_round_trip::<u32>(&bytes(seed)));
    let Some(output) = printed(|| (0..5).for_each(run)) else { return };
    assert_eq!(output.matches("checked:").count(), 1, "{output}");
}

#[test]
fn a_simulation_names_its_properties() {
    // This spec has a safety property of its own, which only `check_transition` violates. A simulation skips that.
    let protocol = Protocol::new("courier", "").simulated(|_| Flaw::FalseTransition);
    let registry = Registry::new("test", vec![protocol]);
    let Some(output) = printed(|| _ = registry.simulate("courier", 0..2, 200)) else { return };
    assert_eq!(output.matches("holds for 2 seeds").count(), 1, "{output}");
    assert!(output.contains(&format!("always \"{CLAIM}\"")), "{output}");
}

#[test]
fn a_history_check_names_only_its_own_guarantee() {
    let recorder = Recorder::new(10);
    let mut client = recorder.client();
    client.called(0, Key(0), RegisterOperation::Write(1)).unwrap();
    client.returned(1, RegisterOutcome::Done);
    drop(client);
    let calls = recorder.history().unwrap();
    let check = |_| assert!(history::sequential(&Register { initial: 0 }, &calls, BUDGET).holds());
    let Some(output) = printed(|| (0..2).for_each(check)) else { return };
    assert!(output.contains("holds for 1 call,") && output.contains("sequential consistency"), "{output}");
    assert_eq!(output.matches("checked:").count(), 1, "{output}");
}

#[test]
fn actors_say_what_they_leave_out() {
    let actor = MachineActor::new(|me: NodeId, disk| Sketch::Postpones.recover(me, disk, 0));
    let model = ActorModel::new((), ()).actors([actor.clone(), actor]);
    let Some(output) = printed(|| _ = model.init_states()) else { return };
    assert_eq!(output.matches("NOT JUDGED: the passing of time").count(), 1, "{output}");
}
