//! What a test is told when it fails, hangs, diverges or checks nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;
use std::{env, future, thread};

use quorate::driver::NodeError;
use quorate::testing::simulation::{Daemon, Fault, FaultKind, FaultMix, Sim, Simulation, simulate};

use super::{Idle, MILLISECOND, OnDrop, SECOND, idle_node, inject_soon, scripted};

/// Marks a copy of this test binary that a test has started.
const IS_CHILD: &str = "QUORATE_TEST_CHILD";

pub(super) fn is_child() -> bool {
    env::var_os(IS_CHILD).is_some()
}

/// Runs `test` in a copy of this binary, and returns all that it prints.
pub(super) fn output_of_child(test: &str) -> String {
    let mut child = Command::new(env::current_exe().unwrap());
    let output = child.args([test, "--show-output"]).env(IS_CHILD, "yes").output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[track_caller]
pub fn assert_fails(
    simulation: Simulation,
    expected: &str,
    test: impl AsyncFn(Sim) + Send + Sync + 'static,
) -> String {
    let report =
        *catch_unwind(AssertUnwindSafe(|| simulation.run(test))).unwrap_err().downcast::<String>().unwrap();
    assert!(report.contains(expected), "{report}");
    report
}

/// Fails once its node has restarted.
async fn fragile(sim: Sim) {
    let node = idle_node(sim);
    sim.with_fault_mix(FaultMix::default().without(FaultKind::Stop), sim.sleep(30 * SECOND)).await;
    assert_eq!(node.starts(), 1);
}

#[test]
fn the_printed_command_repeats_the_shortest_run() {
    if is_child() {
        simulate(0..1, fragile);
        return;
    }
    let report = assert_fails(Simulation::new(5..20), "It fails with 1 of its", fragile);
    let (variables, command) = report.lines().last().unwrap().trim().split_once(" cargo test ").unwrap();
    assert!(command.contains(" --include-ignored "), "it would skip an ignored test: {command}");
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(command.split_once("-- ").unwrap().1.split(' ')).env(IS_CHILD, "yes");
    child.envs(variables.split(' ').map(|variable| variable.split_once('=').unwrap()));
    let output = |child: &mut Command| {
        let output = child.output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let repeated = output(&mut child);
    assert!(repeated.contains(report.split_once("Timeline").unwrap().1), "{report}\n{repeated}");

    assert!(output(child.env("QUORATE_FAULTS", "none")).contains("1 passed"));
    assert!(output(child.env("QUORATE_SEEDS", "1-5")).contains("QUORATE_SEEDS is \"1-5\": write it as"));
}

#[cfg(feature = "events")]
#[test]
fn equal_seeds_give_equal_bytes() {
    use quorate::events::{NewEvent, StreamVersion};

    let digest = |seed, data: &'static str| {
        let test = async move |sim: Sim| {
            let nodes = sim.events(3);
            let event = NewEvent::new("kind", data);
            nodes
                .retry(async |node| node.append("stream", StreamVersion::EMPTY, [event.clone()]).await)
                .await;
        };
        simulate(seed..seed + 1, test).digest
    };
    assert_eq!(digest(1, "a"), digest(1, "a"));
    assert_ne!(digest(1, "a"), digest(2, "a"));
    assert_ne!(digest(1, "a"), digest(1, "b"));
}

#[test]
fn state_that_outlives_a_run_is_a_divergence() {
    let runs = AtomicU32::new(1);
    assert_fails(scripted(), "two runs of seed 0 diverge", async move |sim| {
        sim.sleep(runs.fetch_add(1, Ordering::Relaxed) * SECOND).await;
    });
}

#[test]
fn a_divergence_names_its_time_and_its_task() {
    let runs = AtomicU32::new(1);
    let report =
        assert_fails(scripted(), "equal when the task `main` of test runs at 5.0", async move |sim| {
            sim.sleep(5 * SECOND).await;
            // Both runs end at the same time, after equally many turns.
            let first = runs.fetch_add(1, Ordering::Relaxed) * SECOND;
            sim.sleep(first).await;
            sim.sleep(3 * SECOND - first).await;
        });
    assert!(report.contains("first run, the task `main` of test runs at 6.0"), "{report}");
    assert!(report.contains("second run, the task `main` of test runs at 7.0"), "{report}");
}

#[test]
fn a_divergence_after_many_turns_names_its_time() {
    let runs = AtomicU32::new(1);
    assert_fails(scripted(), "equal when the task `main` of test runs at 69.", async move |sim| {
        while sim.now() < 70 * SECOND {
            sim.sleep(MILLISECOND).await;
        }
        sim.note(runs.fetch_add(1, Ordering::Relaxed));
    });
}

#[test]
fn a_caught_panic_fails_unless_it_is_tolerated() {
    let caught = || assert!(catch_unwind(|| panic!("inside a step")).is_err());
    assert_fails(scripted(), "inside a step", async move |_| caught());
    assert_fails(scripted(), "in the test", async move |sim| {
        sim.tolerate_panics();
        caught();
        panic!("in the test");
    });
}

#[test]
fn a_node_that_does_not_start_or_stop_fails() {
    assert_fails(scripted(), "n1 does not start: no licence", async |sim| {
        sim.nodes::<Idle>(1, |_| Err("no licence".into()));
    });
    assert_fails(scripted(), "n1 hangs in its stop or start", async |sim| {
        idle_node(sim);
        sim.with_fault_mix(FaultMix::only([FaultKind::Stop]), sim.sleep(10 * SECOND)).await;
    });
}

#[test]
fn a_node_that_mistakes_its_disk_for_full_fails() {
    assert_fails(scripted(), "n1 does not start", async |sim| {
        sim.nodes::<Idle>(1, |_| Err(std::io::Error::from(std::io::ErrorKind::StorageFull).into()));
    });
}

#[test]
fn a_run_that_hangs_says_why() {
    assert_fails(scripted(), "deadlock", async |_| future::pending().await);
    assert_fails(scripted().time_limit(SECOND), "has not ended", async |sim| sim.sleep(2 * SECOND).await);
    assert_fails(scripted(), "without a fault: {n1: \"17\"}", async |sim| {
        sim.nodes(1, |_| Ok(Idle)).retry(async |_| Err::<(), _>(17)).await;
    });
    assert_fails(scripted().real_time_limit(100 * MILLISECOND), "blocks on a real sleep", async |_| {
        loop {
            thread::park();
        }
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_run_with_endless_heartbeats_ends_by_default() {
    assert_fails(scripted(), "has not ended after 10", async |sim| {
        while sim.now() < 3600 * SECOND {
            sim.sleep(MILLISECOND).await;
        }
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_busy_loop_is_named() {
    assert_fails(scripted(), "the task `main` of test is in a busy loop", async |_| {
        let spin = future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        spin.await;
    });
}

#[test]
fn foreign_threads_and_timers_are_named() {
    assert_fails(scripted(), "a thread outside of the simulation", async |_| {
        let waker = future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        thread::spawn(|| waker.wake()).join().unwrap();
    });
    assert_fails(scripted(), "use `Sim::sleep`", async |_| tokio::time::sleep(SECOND).await);
}

#[test]
fn a_test_that_reaches_nothing_fails() {
    assert_fails(Simulation::new(3..3), "nothing would run", async |_| {});
    assert_fails(scripted(), "has injected no fault", async |sim| sim.with_faults(async {}).await);
    assert_fails(scripted(), "has injected no fault", async |sim| {
        idle_node(sim);
        while sim.faults_continue() {
            sim.sleep(SECOND).await;
        }
    });
    assert_fails(scripted().must_reach(["a", "b"]), "no run has reached [\"b\"]", async |sim| sim.count("a"));
}

#[test]
fn too_short_work_and_absurd_faults_are_refused() {
    assert_fails(Simulation::new(0..100), "has injected no fault in", async |sim| {
        idle_node(sim);
        sim.with_faults(sim.sleep(12 * MILLISECOND)).await;
    });
    assert_fails(scripted(), "use 10 years at most", async |sim| {
        sim.inject(Fault::SlowNetwork(idle_node(sim).host(), Duration::MAX));
    });
    assert_fails(scripted(), "lower it to 3600s", async |sim| {
        sim.with_fault_mix(FaultMix::default().lasting(Duration::MAX), async {}).await;
    });
}

#[test]
fn a_panic_in_a_destructor_is_reported_at_once() {
    if is_child() {
        scripted().run(async |sim| {
            // Without the catch, the child would abort after its first report.
            let mock = || OnDrop(|| drop(catch_unwind(|| panic!("the destructor"))));
            let node = idle_node(sim);
            let killed = node.call(async |_| {
                let _mock = mock();
                sim.inject(Fault::Kill(node.host()));
            });
            _ = killed.await;
            let _mock = mock();
            panic!("the assertion");
        });
    }
    let report = output_of_child("a_panic_in_a_destructor_is_reported_at_once");
    assert!(report.contains("a kill unwinds its thread\nThen n1 panicked"), "{report}");
    assert!(report.contains("the assertion\nThen test panicked"), "{report}");
}

#[test]
fn an_abort_names_its_seed_and_its_cause() {
    if is_child() {
        scripted().run(async |sim| {
            let node = idle_node(sim);
            inject_soon(sim, Fault::Kill(node.host()));
            // The first destructor begins an unwinding, and the second one aborts.
            let call = node.call(async |_| {
                let _guards = [(); 2].map(|()| OnDrop(|| panic!("the destructor")));
                sim.sleep(SECOND).await;
            });
            _ = call.await;
        });
    }
    let report = output_of_child("an_abort_names_its_seed_and_its_cause");
    assert!(report.contains("seed 0: n1 panicked at"), "{report}");
    assert!(report.contains("the destructor\nThen n1 panicked"), "{report}");
}

#[test]
fn a_loop_before_or_after_the_faults_fails() {
    let faults = async |sim: Sim| {
        idle_node(sim);
        sim.with_fault_mix(FaultMix::only([FaultKind::Kill]), sim.sleep(30 * SECOND)).await;
    };
    let work = async |sim: Sim| {
        while sim.faults_continue() {
            sim.sleep(SECOND).await;
        }
    };
    let expected = "reports.rs:";
    let before = assert_fails(scripted(), expected, async move |sim| {
        work(sim).await;
        faults(sim).await;
    });
    assert!(before.contains("was false at each call"), "{before}");
    let after = assert_fails(scripted(), expected, async move |sim| {
        faults(sim).await;
        work(sim).await;
    });
    assert_eq!(after, before);
}

#[test]
fn a_rare_question_after_the_faults_passes() {
    let summary = scripted().run(async |sim| {
        idle_node(sim);
        sim.with_fault_mix(FaultMix::only([FaultKind::Kill]), sim.sleep(30 * SECOND)).await;
        if sim.seed() == 1 && !sim.faults_continue() {
            sim.count("asked");
        }
    });
    assert_eq!(summary.count("asked"), 1);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_long_period_of_faults_is_no_hang() {
    const PERIOD: Duration = Duration::from_secs(20 * 60);
    let summary = Simulation::new(0..1).repeat_first(0).run(async |sim| {
        idle_node(sim);
        // As a cluster does with its heartbeats, this exceeds a million turns.
        let heartbeats = async move {
            while sim.faults_continue() {
                sim.sleep(MILLISECOND).await;
            }
        };
        let mix = FaultMix::only([FaultKind::Pause]).lasting(PERIOD);
        sim.with_fault_mix(mix, async { sim.spawn(heartbeats).await.unwrap() }).await;
    });
    assert!(summary.virtual_time >= PERIOD);
}

#[test]
fn fewer_faults_fail_at_the_same_assertion() {
    assert_fails(scripted(), "the real bug", async |sim| {
        sim.tolerate_panics();
        let node = idle_node(sim);
        sim.with_fault_mix(FaultMix::only([FaultKind::Kill]), sim.sleep(30 * SECOND)).await;
        assert!(node.starts() > 1, "too few faults");
        panic!("the real bug");
    });
}

#[test]
fn a_node_that_stops_with_an_error_fails() {
    struct Failing;

    impl Daemon for Failing {
        fn stop(&self) {}

        async fn ended(&self) -> Result<(), NodeError> {
            Err(NodeError::RuntimeStopped)
        }
    }

    assert_fails(scripted(), "n1 has failed", async |sim| _ = sim.nodes(1, |_| Ok(Failing)));
}

#[test]
fn seeds_vary_settings_unless_that_is_turned_off() {
    let test = async |sim: Sim| sim.count(sim.vary("size", "default", &["small", "tiny"]));
    Simulation::new(0..30).must_reach(["default", "small", "tiny"]).run(test);
    assert_eq!(Simulation::new(0..30).default_limits().run(test).count("default"), 30);
}
