//! Scripted scenarios that serve as documentation: actions, and all their results.
//!
//! Each file in `commit/`, `raft/` and `saga/` is a scenario. The commands are below `when`. Below `----` is what each node
//! writes, sends and notifies, in the order of events. After an intended change, run `REWRITE=1 cargo test
//! --test scenarios` to write the new results, and review the diff.
//!
//! | command | what it does |
//! |---|---|
//! | `n1 WORDS` | the application of n1 makes a request |
//! | `n1 expires TIMER` | a timer that is set expires |
//! | `deliver` | delivers all messages in flight, and all that result from them |
//! | `deliver n1 n2` | delivers only the messages from n1 to n2 |
//! | `deliver last n1 n2` | delivers the message that was sent last, before the others |
//! | `repeat n1 n2` | delivers the messages, and keeps copies in flight |
//! | `lose n1 n2` | loses these messages; `lose` alone: all messages |
//! | `n1 crashes` | loses what is not durable, and recovers |
//! | `n1 is slow`, `n1 writes` | its disk waits; its disk writes everything that is pending |
#![cfg(all(feature = "commit", feature = "raft", feature = "saga"))]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod commit;
mod raft;
mod runner;
mod saga;

#[test]
fn commit_scripts_give_the_expected_output() {
    runner::run_scripts("scenarios/commit", commit::protocol);
}

#[test]
fn raft_scripts_give_the_expected_output() {
    runner::run_scripts("scenarios/raft", raft::protocol);
}

#[test]
fn saga_scripts_give_the_expected_output() {
    runner::run_scripts("scenarios/saga", saga::protocol);
}
