//! Generated runs of the replicated data types, and of their anti-entropy.

// | file | concern |
// |---|---|
// | `network.rs`, `board.rs` | replicas on one queue of messages, and the record that most of them share |
// | `mixed.rs` | the rules of all types, under all options and faults |
// | `transfers.rs`, `flow.rs` | long messages in chunks; what is repeated, and what is retained |
// | `relays.rs` | groups that are larger than the fan-out |
// | `starts.rs`, `backups.rs` | short digests, prunings, and the changes that a pruning may drop |
// | `members.rs` | admissions, retirements, and two processes with one id |
// | `lists.rs` | the order of lists, their garbage and their strays |
// | `releases.rs` | fields and variants that an older release cannot read |
// | `traps.rs` | changed types, stale indices, copies outside the cluster, and changes that must be refused |

mod backups;
mod board;
mod flow;
mod lists;
mod members;
mod mixed;
mod network;
mod relays;
mod releases;
mod starts;
mod transfers;
mod traps;

use std::fmt::Debug;
use std::hash::{Hash, Hasher};

use quorate::clock::Epoch;
use quorate::crdt::sync::{Config, Request};
use quorate::crdt::{DotStore, Replica};
use quorate::id::NodeId;
use quorate::machine::Input;
use quorate::wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;
use network::{ID, Network, encoded};

pub(crate) const GENERATORS: &[Generator] = &[
    mixed::STATES,
    mixed::CLUSTERS,
    transfers::LINKS,
    transfers::SENDERS,
    transfers::FAULTS,
    transfers::FSYNCS,
    flow::STREAMS,
    flow::REPETITIONS,
    flow::SIZES,
    relays::RELAYS,
    starts::DIGESTS,
    starts::PRUNINGS,
    backups::RETURNS,
    backups::SOLE_MEMBERS,
    members::DECISIONS,
    members::CROWDS,
    members::COPIES,
    lists::ORDER,
    lists::RUNS,
    lists::COLLECTIONS,
    lists::CLUSTERS,
    lists::GARBAGE,
    lists::STRAYS,
    releases::RELEASES,
    traps::TYPES,
    traps::INDICES,
    traps::COPIES,
    traps::REFUSALS,
];

/// Runs so many cases of about `steps` operations.
fn repeat(run: &mut Run, cases: u32, steps: usize, case: fn(&mut Dice, &mut Run)) {
    for _ in 0..cases {
        run.count_events(steps as u64);
        case(&mut run.dice(), run);
    }
}

/// Runs a costly case for one in so many seeds.
fn sometimes(run: &mut Run, one_in: u32, steps: usize, case: fn(&mut Dice, &mut Run)) {
    let cases = run.dice().one_in(one_in).into();
    repeat(run, cases, steps, case);
}

#[track_caller]
fn at_most(found: usize, limit: usize, what: &str) {
    assert!(found <= limit, "{what}: {found}, but at most {limit} are expected");
}

fn replicas<const N: usize>() -> [Replica; N] {
    std::array::from_fn(|node| Replica::new(NodeId(node as u64), Epoch(7)))
}

fn entries(store: &impl DotStore) -> usize {
    let mut dots = Vec::new();
    store.dots(&mut dots);
    dots.len()
}

/// What a peer decodes, possibly with the types of another release.
fn received<T: Serialize + DeserializeOwned>(value: &impl Serialize) -> T {
    wire::decode(&encoded(value)).unwrap()
}

/// The bytes of all that a value contains, private fields included.
fn weight(value: &impl Hash) -> usize {
    struct Scale(usize);

    impl Hasher for Scale {
        fn write(&mut self, bytes: &[u8]) {
            self.0 += bytes.len();
        }

        fn finish(&self) -> u64 {
            self.0 as u64
        }
    }

    let mut scale = Scale(0);
    value.hash(&mut scale);
    scale.0
}

impl<S: DotStore<Op: Debug> + Serialize + DeserializeOwned> Network<S> {
    /// The options of the next start of a node.
    fn options(&mut self, node: usize) -> &mut Config {
        std::sync::Arc::make_mut(&mut self.peers[node].run.member.config)
    }

    fn request(&mut self, node: usize, request: Request<S::Op>) {
        record(&request);
        self.step(node, Input::Request(request));
    }

    fn change_all(&mut self, node: usize, ops: impl IntoIterator<Item = S::Op>) {
        let ops = ops.into_iter().collect();
        self.request(node, Request::ChangeAll { id: ID, wall_ms: 0, ops });
    }

    fn retire(&mut self, at: usize, node: usize) {
        self.request(at, Request::Retire { id: ID, node: NodeId(node as u64) });
    }

    fn admit(&mut self, at: usize, node: usize) {
        self.request(at, Request::Admit { id: ID, node: NodeId(node as u64) });
    }

    /// Makes `newcomer` a node that the others do not know. It is cut off until the caller admits it.
    fn exclude(&mut self, newcomer: usize) {
        self.queue.clear();
        self.peers[newcomer].is_cut_off = true;
        for founder in (0..self.peers.len()).filter(|node| *node != newcomer) {
            self.options(founder).replicas.retain(|node| node.0 != newcomer as u64);
            self.restart(founder);
        }
    }

    /// Delivers messages until none is left.
    #[track_caller]
    fn drain(&mut self) {
        self.deliver(20_000);
        assert!(self.queue.is_empty(), "an exchange of messages ends");
    }

    /// Delivers the messages that are on their way, but not the replies to them.
    fn hop(&mut self) {
        self.deliver(self.queue.len());
    }

    fn pass(&mut self, intervals: usize) {
        for _ in 0..intervals {
            self.tick();
            self.drain();
        }
    }

    /// Lets intervals pass until no member has a timer, and returns their number. The replicas must then be equal.
    #[track_caller]
    fn rest(&mut self) -> usize {
        self.drain();
        for intervals in 0..160 {
            if self.peers.iter().all(|peer| peer.is_idle() || peer.is_retired() && peer.machine.is_in_sync())
            {
                assert!(self.are_equal(), "silent replicas are equal");
                return intervals;
            }
            self.pass(1);
        }
        panic!("the replicas do not become silent");
    }
}
