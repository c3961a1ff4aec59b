//! The plans of sagas, each checked in one call. These tests need both the driver and the models, which do not depend on each other.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate::driver::sagas::{Failure, Saga, Status, Step};
use quorate_models::saga::{PlanCheck, SagaView};

use {run as charge, run as reserve, run as ship, undo as release};

const HOUR: Duration = Duration::from_secs(3600);
const PAID: &str = "only paid goods are shipped";

fn run(_: Step<u32>) -> Result<(), Failure> {
    panic!("the check calls no function")
}

fn undo(step: Step<u32>, _: Option<()>) -> Result<(), Failure> {
    run(step)
}

/// The check must fail with a shortest trace, a drawing, and each of `words`.
#[track_caller]
fn assert_explained(check: impl FnOnce(), words: &[&str]) {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    let text: &String = panic.downcast_ref().unwrap();
    for words in ["a shortest trace:\n   1. "].iter().chain(words) {
        assert!(text.contains(words), "{words:?} is missing in\n{text}");
    }
    let (_, drawing) = text.split_once("its drawing: ").expect(text);
    std::fs::remove_file(drawing).unwrap();
}

fn check(saga: &Saga<u32>) -> PlanCheck {
    PlanCheck::new(saga.plan_parts().unwrap())
}

fn order() -> Saga<u32> {
    Saga::new("order").version(3).blocking_step("charge", run, undo).blocking_step("ship", run, undo)
}

fn check_payment(saga: &Saga<u32>) -> PlanCheck {
    check(saga).always(PAID, |saga| !saga.may_have_effect("ship") || saga.is_done("charge"))
}

#[test]
fn only_paid_goods_are_shipped() {
    let order = Saga::new("order")
        .blocking_step("reserve", reserve, release)
        .blocking_pivot("charge", charge)
        .blocking_retriable("ship", ship);
    PlanCheck::new(order.plan_parts().unwrap())
        .always("only paid goods are shipped", |saga| !saga.may_have_effect("ship") || saga.is_done("charge"))
        .assert_holds();
}

#[test]
fn a_plan_holds_on_both_engines() {
    check_payment(&order()).max_attempts(2).max_crashes(0).assert_holds();
    check_payment(&order()).max_crashes(0).with_stateright().assert_holds();
}

/// A view has no count of calls, so the invariant reads its `Debug` text.
#[test]
fn a_crash_repeats_a_call_unless_it_has_one_attempt() {
    let pay = Saga::new("pay").blocking_pivot("charge", charge);
    let once =
        |saga: &Saga<u32>| check(saga).always("one call", |saga| !format!("{saga:?}").contains(" calls: 2"));
    assert_explained(|| once(&pay).assert_holds(), &["one call"]);
    once(&pay).max_crashes(0).assert_holds();
    once(&pay.policy(|policy| policy.max_attempts = 1)).assert_holds();
}

#[test]
fn a_plan_with_a_child_holds() {
    let trip =
        Saga::new("trip").child("stay", &order(), |step| Ok(step.input)).blocking_pivot("charge", charge);
    check(&trip).always(PAID, |saga| !saga.may_have_effect("charge") || saga.is_done("stay")).assert_holds();
}

#[test]
fn a_plan_with_a_polling_step_holds() {
    check_payment(&order().deadline(HOUR)).polling("charge").max_crashes(0).assert_holds();
}

#[test]
#[should_panic(expected = "the plan has no step \"nap\" with a function")]
fn a_sleep_cannot_poll() {
    check(&order().sleep("nap", HOUR)).polling("nap").assert_holds();
}

#[test]
fn a_missing_dependency_is_explained() {
    let check = check_payment(&order().after(&[]));
    let words = [PAID, "start order v", "n0: Running, charge called, ship called"];
    assert_explained(|| check.clone().assert_holds(), &words);
    assert_explained(|| check.with_stateright().assert_holds(), &words);
}

#[test]
fn a_signal_that_never_arrives_is_explained() {
    let saga = Saga::new("order").blocking_pivot("charge", run).signal::<()>("receipt", HOUR);
    let check = check(&saga).always("no wait needs an operator", |saga| {
        saga.status() != Status::Stuck || !saga.is_done("charge")
    });
    assert_explained(|| check.assert_holds(), &["success of charge", "at 3600s", "receipt stuck"]);
}

#[test]
fn waits_of_each_kind_and_length_hold() {
    let waits = Saga::new("waits").signal::<()>("first", HOUR).signal::<()>("second", HOUR);
    check(&waits).max_crashes(0).assert_holds();
    let waits = Saga::new("waits").sleep("none", Duration::ZERO).optional_signal::<()>("ever", Duration::MAX);
    check(&waits).max_crashes(0).assert_holds();
}

#[test]
#[should_panic(expected = "NEVER REACHED: a workflow is completed")]
fn a_saga_that_sleeps_past_its_deadline_fails() {
    check(&Saga::new("late").deadline(HOUR).sleep("nap", 2 * HOUR)).assert_holds();
}

#[test]
#[should_panic(expected = "its check panicked: the plan has no step \"shop\"")]
fn an_invariant_about_an_unknown_step_fails() {
    check(&order()).always("a typing error", |saga| !saga.is_done("shop")).assert_holds();
}

#[test]
fn a_mistake_in_the_definition_yields_no_plan() {
    let error = order().after(&["pack"]).plan_parts().unwrap_err();
    assert!(error.to_string().contains("\"pack\", which is no earlier step"), "{error}");
}

/// A saga whose first step yields the condition `is due`.
fn conditional() -> Saga<u32> {
    Saga::new("order").blocking_step_without_undo("is due", |step| run(step).map(|()| true))
}

#[test]
fn a_skipped_step_is_not_done() {
    let unpaid =
        conditional().blocking_step("charge", run, undo).only_if("is due").blocking_step("ship", run, undo);
    assert_explained(|| check_payment(&unpaid).max_crashes(0).assert_holds(), &[PAID, "charge skipped"]);

    let either = conditional().blocking_step("card", run, undo).only_if("is due");
    let either = either.blocking_step("voucher", run, undo).unless("is due").blocking_step("ship", run, undo);
    let check = check(&either).always("a shipment is paid in one way", |saga| {
        saga.is_done("card") != saga.is_done("voucher") || !saga.is_done("ship")
    });
    check.max_crashes(0).assert_holds();
}

#[test]
fn waits_with_a_condition_hold() {
    let waits = [conditional().sleep("wait", HOUR), conditional().signal::<()>("wait", HOUR)];
    for wait in waits {
        check(&wait.only_if("is due")).max_crashes(0).assert_holds();
    }
}

type Claim = fn(&SagaView<'_>) -> bool;

/// The check must find a run that violates `claim`, and explain it with `words`.
#[track_caller]
fn assert_refuted(saga: &Saga<u32>, claim: Claim, words: &str) {
    let check = check(saga).max_crashes(0).always("the claim", claim);
    assert_explained(|| check.assert_holds(), &["VIOLATED: the claim", words]);
}

fn is_compensated(saga: &SagaView<'_>) -> bool {
    saga.status() == Status::Compensated
}

#[test]
fn a_false_claim_with_each_predicate_fails() {
    let claims: [(Claim, &str); 9] = [
        (|saga| saga.status() != Status::Running, "n0: Running"),
        (|saga| saga.status() != Status::Compensating, "n0: Compensating"),
        (|saga| saga.status() != Status::Stuck, "n0: Stuck"),
        (|saga| saga.status() != Status::Completed, "n0: Completed"),
        (|saga| saga.status() != Status::Compensated, "n0: Compensated"),
        (|saga| !saga.is_done("ship"), "ship done"),
        (|saga| !is_compensated(saga) || saga.is_done("charge"), "refusal of charge"),
        (|saga| !saga.may_have_effect("ship"), "ship called"),
        (|saga| !saga.is_done("charge") || saga.may_have_effect("charge"), "charge undone"),
    ];
    for (claim, words) in claims {
        assert_refuted(&order(), claim, words);
    }
}

#[test]
fn a_step_stays_done_after_its_compensation() {
    let first_steps = [
        Saga::new("order").blocking_step("first", run, undo),
        Saga::new("order").blocking_step_without_undo("first", run),
        Saga::new("order").signal::<()>("first", HOUR),
        Saga::new("order").sleep("first", HOUR),
    ];
    let claim: Claim = |saga| !is_compensated(saga) || !saga.is_done("first");
    for saga in first_steps {
        assert_refuted(&saga.clone().blocking_pivot("charge", run), claim, "n0: Compensated");
        // The request that finishes the first step also starts the compensation.
        assert_refuted(&saga.signal::<()>("at once", Duration::ZERO), claim, "n0: Compensated");
    }
}

/// One request can skip the early signal, finish the sleep, and start the compensation.
#[test]
fn a_step_behind_a_skipped_signal_stays_done() {
    let saga = conditional().optional_signal::<()>("early", Duration::ZERO).only_if("is due");
    let saga = saga.sleep("next", Duration::ZERO).signal::<()>("at once", Duration::ZERO);
    let claim: Claim = |saga| saga.is_done("is due") == saga.is_done("next");
    check(&saga).max_crashes(0).always("no wait takes time", claim).assert_holds();
}

/// The saga is compensated one call after it has passed `reserve`.
fn order_without_release() -> Saga<u32> {
    let order = Saga::new("order").blocking_step("hold", run, undo);
    order.blocking_step_without_undo("reserve", run).blocking_pivot("charge", run)
}

#[test]
fn a_forgotten_compensation_is_found() {
    let order = order_without_release();
    assert_refuted(
        &order,
        |saga| !is_compensated(saga) || !saga.may_have_effect("reserve"),
        "reserve has no undo",
    );
    let is_known: Claim =
        |saga| !is_compensated(saga) || saga.may_have_effect("reserve") == saga.is_done("reserve");
    assert_refuted(&order, is_known, "failure of reserve");
}

/// After a crash, the deadline can also end a saga whose pivot has not been called.
#[test]
fn true_claims_about_a_compensation_survive_a_crash() {
    check(&order_without_release().deadline(HOUR))
        .always("the stock remains", |saga| !saga.is_done("reserve") || saga.may_have_effect("reserve"))
        .always("steps run in order", |saga| !saga.may_have_effect("reserve") || saga.is_done("hold"))
        .always("the hold ends", |saga| !is_compensated(saga) || !saga.may_have_effect("hold"))
        .always("nothing is charged", |saga| {
            !is_compensated(saga) || !(saga.is_done("charge") || saga.may_have_effect("charge"))
        })
        .assert_holds();
}

#[test]
fn a_success_during_the_compensation_is_not_done() {
    check(&Saga::new("order").deadline(HOUR).blocking_step("only", run, undo))
        .always("it completes the saga", |saga| !is_compensated(saga) || !saga.is_done("only"))
        .assert_holds();
}
