//! A process has no effect after its end, whatever its code does.

use std::panic::catch_unwind;

use quorate::driver::NodeError;
use quorate::testing::simulation::{Daemon, Down, Fault, Sim};

use super::reports::assert_fails;
use super::{OnDrop, SECOND, idle_node, inject_soon, scripted};

/// Blocking code that an unwinding does not end.
const RESISTING: [fn(Sim); 2] = [
    |sim| {
        let _waits = OnDrop(|| {
            sim.block_on(sim.sleep(SECOND));
            sim.count("effect");
        });
        sim.block_on(sim.sleep(SECOND));
    },
    |sim| {
        while catch_unwind(|| sim.block_on(sim.sleep(SECOND))).is_err() {}
        sim.count("effect");
    },
];

#[test]
fn a_thread_that_resists_a_kill_never_runs_again() {
    for code in RESISTING {
        let summary = scripted().run(async move |sim| {
            let node = idle_node(sim);
            inject_soon(sim, Fault::Kill(node.host()));
            assert!(node.call(async |_| sim.spawn(async move { code(sim) }).await).await.is_err());
            node.started().await;
        });
        assert_eq!(summary.count("effect"), 0);
    }
}

#[test]
fn a_call_that_resists_a_kill_is_reported() {
    for code in RESISTING {
        assert_fails(scripted(), "a kill cannot end a blocking call", async move |sim| {
            let node = idle_node(sim);
            inject_soon(sim, Fault::Kill(node.host()));
            _ = node.call(async |_| code(sim)).await;
        });
    }
}

#[test]
fn a_fault_of_the_own_process_acts_at_once() {
    let summary = scripted().run(async |sim| {
        let node = idle_node(sim);
        inject_soon(sim, Fault::Kill(node.host()));
        for fault in [Fault::Pause(node.host()), Fault::PowerCut(node.host()), Fault::Blackout] {
            let call = node.call(async |_| {
                sim.inject(fault);
                sim.count("effect");
            });
            assert_eq!(call.await, Err(Down::Killed));
            sim.heal(fault);
            node.started().await;
        }
        let call = node.call(async |_| {
            node.destroy();
            sim.count("effect");
        });
        assert_eq!(call.await, Err(Down::Killed));
    });
    assert_eq!(summary.count("effect"), 0);
}

/// A real kill runs no destructor, so a panic in one is no bug of the program.
#[test]
fn a_guard_may_panic_when_a_kill_drops_its_call() {
    scripted().run(async |sim| {
        let node = idle_node(sim);
        inject_soon(sim, Fault::Kill(node.host()));
        let call = node.call(async |_| {
            let _guard = OnDrop(|| panic!("neither committed nor rolled back"));
            sim.sleep(SECOND).await;
        });
        assert_eq!(call.await, Err(Down::Killed));
    });
}

#[test]
fn a_handle_may_panic_when_a_kill_drops_it() {
    struct Strict;

    impl Daemon for Strict {
        fn stop(&self) {}

        async fn ended(&self) -> Result<(), NodeError> {
            std::future::pending().await
        }
    }

    impl Drop for Strict {
        fn drop(&mut self) {
            panic!("dropped without a stop");
        }
    }

    scripted().run(async |sim| {
        let node = sim.nodes(1, |_| Ok(Strict)).any();
        sim.inject(Fault::Kill(node.host()));
        sim.heal_all();
        node.started().await;
        assert_eq!(node.starts(), 2);
    });
}

#[test]
fn a_panic_of_a_live_call_is_not_taken_for_a_kill() {
    assert_fails(scripted(), "in the call", async |sim| {
        sim.tolerate_panics();
        _ = idle_node(sim).call::<()>(async |_| panic!("in the call")).await;
    });
}
