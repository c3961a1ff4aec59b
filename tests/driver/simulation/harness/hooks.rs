//! A panic fails its run, whatever other code does to the panic hook. The hook is global, so each test runs in a process of its own.

use std::panic::{self, catch_unwind, resume_unwind};

use quorate::driver::sagas::{Failure, Saga, Setup, Step};
use quorate::testing::simulation::{Fault, Sim};

use super::reports::{assert_fails, is_child, output_of_child};
use super::{OnDrop, SECOND, idle_node, inject_soon, scripted};

const MISTAKE: &str = "the bank has seen a mistake";

fn in_own_process(test: fn()) {
    if is_child() {
        return test();
    }
    let output = output_of_child(std::thread::current().name().unwrap());
    assert!(output.contains("1 passed"), "{output}");
}

fn replace_hook() {
    panic::set_hook(Box::new(|info| eprintln!("{info}")));
}

/// Its assertion fails once, and its retry succeeds.
fn charge(step: Step<()>) -> Result<(), Failure> {
    assert!(step.call_number() > 1, "{MISTAKE}");
    Ok(())
}

fn blocking() -> Saga<()> {
    Saga::new("order").blocking_pivot("charge", charge)
}

fn asynchronous() -> Saga<()> {
    Saga::new("order").pivot("charge", async |step| charge(step))
}

async fn run(saga: Saga<()>) {
    let sagas = Setup::new().with(&saga).open("/data").unwrap();
    sagas.run(&saga, "a", &()).await.unwrap();
}

fn wait_in_destructor(sim: Sim) -> impl Drop {
    OnDrop(move || sim.block_on(sim.sleep(2 * SECOND)))
}

#[test]
fn a_hook_that_a_run_replaces_hides_no_panic() {
    in_own_process(|| {
        for saga in [blocking, asynchronous] {
            assert_fails(scripted(), MISTAKE, async move |_| {
                replace_hook();
                run(saga()).await;
            });
        }
    });
}

#[test]
fn a_hook_that_is_set_aside_hides_no_panic() {
    in_own_process(|| {
        scripted().run(async |_| {});
        let _ours = panic::take_hook();
        assert_fails(scripted(), MISTAKE, async |_| run(blocking()).await);
    });
}

#[test]
fn a_hook_that_was_dropped_is_installed_again() {
    in_own_process(|| {
        scripted().run(async |_| {});
        replace_hook();
        assert_fails(scripted(), "hooks.rs:", async |_| drop(catch_unwind(|| panic!("{MISTAKE}"))));
    });
}

#[test]
fn an_unwinding_that_outlasts_the_run_is_noticed() {
    in_own_process(|| {
        assert_fails(scripted(), "another panic hook", async |sim| {
            replace_hook();
            sim.spawn::<()>(async move {
                let _guard = wait_in_destructor(sim);
                panic!("{MISTAKE}");
            });
            sim.sleep(SECOND).await;
        });
    });
}

#[test]
fn another_hook_makes_no_sound_test_fail() {
    in_own_process(|| {
        scripted().run(async |sim| {
            replace_hook();
            let node = idle_node(sim);
            inject_soon(sim, Fault::Kill(node.host()));
            let slow = Saga::new("order").blocking_pivot("charge", move |_| {
                sim.block_on(sim.sleep(SECOND));
                Ok(())
            });
            assert!(node.call(async |_| run(slow).await).await.is_err());
            sim.sleep(SECOND).await;

            sim.tolerate_panics();
            run(asynchronous()).await;
        });
    });
}

/// The workloads crash their steps in this way, so that their assertions still count.
#[test]
fn an_unwinding_without_a_panic_fails_no_run() {
    let crash =
        |step: Step<()>| if step.call_number() == 1 { resume_unwind(Box::new("on purpose")) } else { Ok(()) };
    scripted().run(async move |_| run(Saga::new("order").blocking_pivot("charge", crash)).await);
}
