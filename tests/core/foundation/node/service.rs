//! A replicated map on [`Sites`]. Node 0 leads at first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate::id::{NodeId, RequestId};
use quorate::raft::{self, Index};
use quorate::replicated::{Config, Error, Member, Notice, Replica, Request, StateMachine};

use crate::links::{CLUSTER, MILLISECOND, SECOND, Sites};

pub const STREAM: usize = 8 << 20;
pub const ORDER: RequestId = RequestId(1);

#[derive(Default)]
pub struct Values {
    values: BTreeMap<u32, String>,
    /// The calls of `snapshot`.
    pub copies: AtomicU64,
}

impl StateMachine for Values {
    type Command = (u32, String);
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = BTreeMap<u32, String>;

    fn apply(&mut self, _: Index, pair: (u32, String)) {
        self.restore(pair);
    }
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> Self::Snapshot {
        self.copies.fetch_add(1, Ordering::Relaxed);
        self.values.clone()
    }
    fn restore(&mut self, (key, value): (u32, String)) {
        self.values.insert(key, value);
    }
}

pub type Service = Sites<Replica<Values>>;

/// A steady load of overwrites.
#[derive(Clone, Copy)]
pub struct Load {
    pub per_second: u32,
    pub keys: u32,
    pub bytes: usize,
}

impl Service {
    pub fn started(
        voters: usize,
        packet_bytes: usize,
        seed: u64,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let mut config = Config::new(raft::Config::new(CLUSTER, (0..voters as u64).map(NodeId)));
        configure(&mut config);
        let mut service =
            Self::new(voters, packet_bytes, seed, move |me| Member { me, config: Arc::new(config.clone()) });
        service.run(2 * SECOND);
        let leader = service.leader().unwrap();
        service.order(leader, Request::TransferLeadership { id: ORDER, to: NodeId(0) }).unwrap();
        service.run(SECOND);
        assert_eq!(service.leader(), Some(0));
        service
    }

    pub fn leader(&self) -> Option<usize> {
        (0..self.sites.len())
            .find(|at| self.sites[*at].node.is_some() && self.machine(*at).raft().is_leader())
    }

    /// The entries that node 0 has applied, and node `at` has not.
    pub fn lag(&self, at: usize) -> u64 {
        self.machine(0).applied().0 - self.machine(at).applied().0
    }

    /// Makes so many writes at node 0, to one key after another. Returns the number of writes that have failed meanwhile.
    pub fn write(&mut self, writes: u32, load: Load) -> usize {
        for number in 0..writes {
            let command = (number % load.keys, "x".repeat(load.bytes));
            self.request(0, Request::Write { id: RequestId(0), command, number: None });
            self.run(SECOND / load.per_second);
        }
        self.sites[0].notices.drain(..).filter(|notice| matches!(notice, Notice::Failed { .. })).count()
    }

    /// Sends a request with the id [`ORDER`], and waits for its answer.
    pub fn order(&mut self, at: usize, request: Request<(u32, String), ()>) -> Result<(), Error> {
        self.request(at, request);
        self.answer(at)
    }

    pub fn answer(&mut self, at: usize) -> Result<(), Error> {
        for _ in 0..40_000 {
            self.run(MILLISECOND / 4);
            let notices = &mut self.sites[at].notices;
            if let Some(place) = notices.iter().position(|notice| notice.request() == Some(ORDER)) {
                return if let Notice::Failed { error, .. } = notices.remove(place) {
                    Err(error)
                } else {
                    Ok(())
                };
            }
        }
        panic!("node {at} does not answer");
    }
}
