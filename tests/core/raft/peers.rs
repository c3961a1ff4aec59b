//! Behaviour that the test suites of `etcd-io/raft` and `raft-rs` require of a Raft library.
//!
//! Each test names the test that it comes from. Most of those assume neither pre-vote nor a quorum check: see
//! [`plain`].

mod appends;
mod campaigns;
mod commits;
mod flow_control;
mod progress;
mod timeouts;
mod votes;

use quorate::raft::Config;

type Configure = fn(&mut Config);

/// Without pre-vote and without quorum check.
fn plain(config: &mut Config) {
    config.pre_vote = false;
    config.check_quorum = false;
}

fn only_pre_vote(config: &mut Config) {
    config.check_quorum = false;
}

fn only_check_quorum(config: &mut Config) {
    config.pre_vote = false;
}

/// With pre-vote and quorum check.
fn defaults(_: &mut Config) {}
