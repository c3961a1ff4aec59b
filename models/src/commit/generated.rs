//! Generated runs of atomic commit, and of the machines on Raft below it.

mod configs;
mod databases;
mod forwarding;
mod hosted;
mod limits;
mod paxos;
mod process;
mod rejections;
mod replica;
mod shapes;
mod tcc;
mod timeouts;
mod two_phase;

use crate::generated::generator::Generator;

pub(crate) const GENERATORS: &[Generator] = &[
    two_phase::OUTCOMES,
    timeouts::PERIODS,
    paxos::OUTCOMES,
    paxos::counting::MAJORITIES,
    paxos::counting::BALLOTS,
    paxos::gaps::WATERMARKS,
    limits::REFUSALS,
    configs::STARTS,
    rejections::REASONS,
    tcc::OUTCOMES,
    tcc::PERIODS,
    tcc::CRASHES,
    tcc::OUTAGES,
    shapes::CHANGES,
    forwarding::WINDOWS,
    forwarding::DUPLICATES,
    hosted::alone::CALLS,
    hosted::alone::QUEUES,
    hosted::alone::CLASSES,
    hosted::alone::REFUSALS,
    hosted::group::FORWARDING,
    hosted::group::TOGETHER,
    replica::OPERATIONS,
    replica::CLIENTS,
];
