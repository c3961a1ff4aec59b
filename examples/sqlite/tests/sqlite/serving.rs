//! Writes, reads and failures of running nodes.

use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

use example_support::{run, wait};
use quorate::driver::Tls;
use quorate::driver::service::{BackupError, Condition};
use quorate::replicated::{Cause, Error};

use crate::fixture::{Fixture, LONGEST_ELECTION_TIMEOUT};
use crate::processes::PROGRAM;
use crate::tally::{Change, Fault};

#[test]
fn three_nodes_write_read_and_restart() {
    let mut fixture = Fixture::started(3);
    for (id, sum) in [(1, 1), (2, 3), (3, 6)] {
        fixture.write(id, &Change::Add(id));
        fixture.expect_sum(sum);
    }
    assert_eq!(wait("a response", || fixture.node(2).write(Change::Add(0)).wait().ok()), 6);

    fixture.ids().into_iter().for_each(|id| fixture.stop(id));
    fixture.start(1);
    assert_eq!(wait("a local read", || fixture.node(1).local_reader().wait().ok()).sum(), 6);
    fixture.start(2);
    fixture.start(3);
    fixture.write(3, &Change::Add(4));
    fixture.expect_sum(10);
}

#[test]
fn a_copy_travels_on_tokio_with_tls() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let _entered = runtime.enter();
    let mut fixture = Fixture::created(3);
    let keys = fixture.root.path().join("keys");
    run(PROGRAM, ["certificates", "--out", keys.to_str().unwrap()]).unwrap();
    let start = |fixture: &mut Fixture, id| {
        let [certificate, key] = ["pem", "key"].map(|ending| keys.join(format!("node-{id}.{ending}")));
        let mut setup = fixture.setup(id).on_tokio();
        setup.options.tls = Some(Tls::from_pem_files(keys.join("ca.pem"), certificate, key).unwrap());
        fixture.start_with(id, setup).unwrap();
    };
    (1..=3).for_each(|id| start(&mut fixture, id));
    fixture.expect_sum(0);

    fixture.outrun_node_3(start);
    start(&mut fixture, 3);
    let reader = wait("a read", || runtime.block_on(fixture.node(3).reader()).ok());
    assert_eq!(reader.sum(), 5);
    assert!(fixture.checkpoints() > 0);
}

#[test]
fn a_long_batch_deposes_nobody_and_shows_in_the_health() {
    let fixture = Fixture::started(3);
    let hold = |is_held| (1..=3).for_each(|id| fixture.controls(id).is_held.store(is_held, SeqCst));
    // A stall of the machine may cause an election too, but not in each attempt.
    let is_undisturbed = |_| {
        let leader = fixture.node(fixture.leader());
        let term = leader.health().status.term;
        hold(true);
        for id in 1..=3 {
            wait("a held batch", || {
                let _ = leader.write(Change::Add(0)).wait_timeout(Duration::from_millis(100));
                fixture.controls(id).is_waiting.load(SeqCst).then_some(())
            });
        }
        thread::sleep(LONGEST_ELECTION_TIMEOUT * 4);
        let health = wait("the condition", || {
            Some(leader.health()).filter(|health| matches!(health.condition, Condition::Applying(_)))
        });
        assert!(health.is_live() && !health.is_ready());
        hold(false);
        fixture.expect_sum(0);
        (1..=3).all(|id| fixture.node(id).health().status.term == term)
    };
    assert!((0..8).any(is_undisturbed));
}

#[test]
fn a_failed_batch_stops_only_its_node_until_a_restart() {
    let mut fixture = Fixture::started(3);
    let cases = [
        (Fault::Error, "the disk is on fire"),
        (Fault::Panic, "the index is out of range"),
        // This batch has committed, so the restart must not repeat it.
        (Fault::NoResponses, "0 responses for 1 commands"),
    ];
    for (sum, (fault, text)) in (1..).zip(cases) {
        fixture.controls(3).set(Some(fault));
        fixture.write(1, &Change::Add(1));
        let error = fixture.join(3).unwrap_err().to_string();
        assert!(error.contains(text) && error.contains("`apply` of the entries"), "{error}");
        fixture.expect_sum(sum);

        fixture.controls(3).set(None);
        fixture.start(3);
        fixture.expect_sum(sum);
    }
}

#[test]
fn a_retry_after_a_restart_runs_once() {
    let mut fixture = Fixture::started(1);
    let session = wait("a session", || fixture.node(1).open_session().wait().ok());
    let command = session.command();
    let attempt = |fixture: &Fixture| {
        wait("a final result", || {
            let result = fixture.node(1).write_once(command.number(), Change::Add(5)).wait();
            Some(result).filter(|result| !result.as_ref().is_err_and(Error::is_transient))
        })
    };
    assert_eq!(attempt(&fixture), Ok(5));
    assert_eq!(attempt(&fixture), Ok(5));

    fixture.stop(1);
    fixture.start(1);
    assert_eq!(attempt(&fixture), Err(Error::Unknown(Cause::ResponseNotRetained)));
    fixture.expect_sum(5);
}

#[test]
fn a_command_waits_until_all_members_have_its_version() {
    let mut fixture = Fixture::created(3);
    let old_release = |fixture: &Fixture| {
        let mut setup = fixture.setup(3);
        setup.config.max_version = 0;
        setup
    };
    fixture.start(1);
    fixture.start(2);
    fixture.start_with(3, old_release(&fixture)).unwrap();
    fixture.write(1, &Change::Add(3));
    assert!(matches!(fixture.node(1).write(Change::Double).wait(), Err(Error::NotApplied(_))));
    fixture.expect_sum(3);
    assert_eq!(fixture.controls(3).version.load(SeqCst), 0);

    fixture.stop(3);
    fixture.start(3);
    wait("version 1", || (fixture.node(1).health().status.version == 1).then_some(()));
    fixture.write(1, &Change::Double);
    fixture.expect_sum(6);
    assert_eq!(fixture.controls(3).version.load(SeqCst), 1);

    fixture.stop(3);
    let refusal = fixture.start_with(3, old_release(&fixture)).unwrap_err().to_string();
    assert!(refusal.contains("version 1"), "{refusal}");
}

#[test]
fn a_digest_finds_the_database_that_differs() {
    let fixture = Fixture::started(3);
    fixture.controls(3).set(Some(Fault::WrongSum));
    wait("the divergence", || {
        fixture.write(1, &Change::Add(1));
        fixture.node(3).health().status.diverged
    });
    for id in [1, 2] {
        wait("the majority to trust itself", || {
            fixture.write(1, &Change::Add(1));
            fixture.node(id).health().status.diverged.is_none().then_some(())
        });
    }
    assert!(matches!(fixture.back_up(3), Err(BackupError::Diverged { .. })));
}

#[test]
fn only_the_leader_writes_during_its_leadership() {
    let mut fixture = Fixture::started(1);
    let first = fixture.node(1).leadership().wait().unwrap();
    assert_eq!(fixture.node(1).write_as_leader(&first, Change::Add(5)).wait(), Ok(5));
    fixture.stop(1);
    fixture.start(1);

    let second = fixture.node(1).leadership().wait().unwrap();
    let late = fixture.node(1).write_as_leader(&first, Change::Add(100)).wait();
    assert_eq!(late, Err(Error::NotApplied(Cause::LeadershipEnded)));
    assert_eq!(fixture.node(1).write_as_leader(&second, Change::Add(1)).wait(), Ok(6));
}
