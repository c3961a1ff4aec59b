//! A recovered cluster: its callers, its keys, and its parents with their children.

use quorate::driver::sagas::{Event, Filter, Refusal, Report, Resolution, Saga, Sagas, Setup, Status};
use quorate::id::{ClusterId, NodeId};

use super::children::{cities, pass, stay, trip};
use super::fixture::{HOUR, Log, done, eventually, ok, outcome, refusal, stop};
use super::{SECOND, once};

const OLD: &str = "/old";
const NEW: &str = "/new";

/// The only node of a cluster.
fn setup<I>(saga: &Saga<I>, cluster: u64) -> Setup {
    let mut setup =
        Setup::new().with(saga).replicated(ClusterId(cluster), NodeId(1), [(NodeId(1), "localhost:7101")]);
    setup.config.retention = 10 * SECOND;
    setup.config.set_sagas_per_block(2);
    setup
}

fn start<I>(saga: &Saga<I>, cluster: u64, directory: &str) -> Sagas {
    let sagas = setup(saga, cluster).start(directory).unwrap();
    eventually(|| (sagas.cluster().health().status.level == 3).then_some(()));
    eventually(|| outcome(sagas.list(Filter::All, None, 1)).ok());
    sagas
}

/// Runs `before` on a cluster, and recovers a new one from its disk.
fn recovered<I>(saga: &Saga<I>, before: impl FnOnce(&Sagas)) -> Sagas {
    setup(saga, 1).create(OLD).unwrap();
    let sagas = start(saga, 1, OLD);
    before(&sagas);
    stop(sagas);
    _ = setup(saga, 2).recover(OLD, NEW).unwrap();
    start(saga, 2, NEW)
}

#[test]
fn a_caller_waits_for_a_held_saga_and_the_log_says_why() {
    once(|sim| {
        let order = Saga::new("order").blocking_pivot("charge", done);
        let sagas = recovered(&order, |_| {});
        assert!(
            std::iter::from_fn(|| sagas.cluster().next_event())
                .any(|event| matches!(event, Event::SagasHeld))
        );
        let run = sagas.run(&order, "a", &());
        pass(sim, 20 * SECOND);
        assert_eq!(ok(sagas.get("a")).status(), Status::Held);
        ok(sagas.release("a"));
        assert_eq!(ok(run).status(), Status::Completed);
    });
}

/// Two of the orders are in the archive, and the third is not.
#[test]
fn no_key_expires_during_the_hold_or_just_after_it() {
    once(|sim| {
        let order = Saga::new("order").blocking_pivot("charge", done);
        let sagas = recovered(&order, |sagas| {
            ["a", "b", "c"].into_iter().for_each(|key| _ = ok(sagas.run(&order, key, &())));
        });
        let keys = |sagas: &Sagas| ok(sagas.list(Filter::All, None, 9)).len();
        pass(sim, 20 * SECOND);
        assert_eq!(keys(&sagas), 3);
        ok(sagas.lift_hold());
        stop(sagas);
        for (time, expected) in [(HOUR / 2, 3), (HOUR / 2, 0)] {
            pass(sim, time);
            let sagas = start(&order, 2, NEW);
            assert_eq!(keys(&sagas), expected);
            stop(sagas);
        }
    });
}

#[test]
fn a_family_is_held_listed_and_released_together() {
    once(|sim| {
        let log = Log::default();
        let trip = trip(&stay(sim, &log));
        let sagas = recovered(&trip, |sagas| {
            ok(sagas.start(&trip, "t", &cities(&["Rome", "Oslo"])));
            pass(sim, SECOND);
        });
        let held = ok(sagas.list(Filter::NeedsOperator, None, 9));
        assert_eq!(Vec::from_iter(held.iter().map(Report::parent_key)), [None, Some("t"), Some("t")]);
        let [rome, oslo] = ["stay[0]", "stay[1]"].map(|step| held[0].child_key(step).unwrap());
        assert_eq!(refusal(sagas.release(&oslo)), Refusal::BelongsToParent);
        assert_eq!(refusal(sagas.give_up(&rome, "book")), Refusal::BelongsToParent);

        // The lost cluster has booked the second room.
        let room = "a room".to_owned();
        assert_eq!(refusal(sagas.complete("t", "stay[1]", &room)), Refusal::OutOfTurn);
        ok(sagas.complete(&oslo, "book", &room));
        ok(sagas.complete("t", "stay[1]", &room));
        ok(sagas.release("t"));
        assert_eq!(ok(sagas.wait("t")).result::<Vec<String>>("charge").unwrap(), ["Rome", "a room"]);
        assert_eq!((log.lines().len(), ok(sagas.list(Filter::Open, None, 9)).len()), (1, 0));
    });
}

/// The lost cluster has booked two rooms for a trip, and has released the second after a cancellation.
#[test]
fn lost_children_are_restored_and_undone_with_their_parent() {
    once(|sim| {
        let log = Log::default();
        let stay = stay(sim, &log);
        let trip = trip(&stay);
        let sagas = recovered(&trip, |_| {});
        let parent = ok(sagas.start(&trip, "t", &cities(&["Rome", "Paris"])));
        assert_eq!(refusal(sagas.complete("t", "stay[0]", &"Rome".to_owned())), Refusal::OutOfTurn);
        for (step, city) in [("stay[0]", "Rome".to_owned()), ("stay[1]", "Paris".to_owned())] {
            let child = ok(sagas.start(&stay, &parent.child_key(step).unwrap(), &city));
            assert_eq!((child.status(), child.parent_key()), (Status::Held, Some("t")));
            assert!(child.call_key("book").unwrap().starts_with(&parent.call_key(step).unwrap()));
            ok(sagas.complete(child.key(), "book", &city));
        }
        let paris = parent.child_key("stay[1]").unwrap();
        assert_eq!(refusal(sagas.cancel_held(&paris)), Refusal::PastPivot);
        ok(sagas.cancel_held("t"));
        ok(sagas.cancel_held(&paris));
        ok(sagas.resolve(&paris, "book", Resolution::Succeeded));
        ok(sagas.release("t"));
        assert_eq!(ok(sagas.wait("t")).status(), Status::Compensated);
        assert_eq!(log.lines(), [r#"undo Some("Rome")"#]);
    });
}
