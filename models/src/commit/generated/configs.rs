//! Configurations and disks with which a node could break atomicity, so that it must not start.

use std::fmt::Debug;
use std::sync::Arc;

use quorate::commit::{Config, Coordinator, Member, Participant, paxos, tcc};
use quorate::config;
use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::{Cluster, Testable};
use quorate::time::Delay;

use crate::generated::dice::Dice;
use crate::generated::generator::Generator;

const LEADERS: [NodeId; 2] = [NodeId(1), NodeId(2)];
const ACCEPTORS: [NodeId; 3] = [NodeId(11), NodeId(12), NodeId(13)];
const MANAGERS: [NodeId; 2] = [NodeId(21), NodeId(22)];

pub(super) const STARTS: Generator = Generator {
    claim: "no node of atomic commit starts with an invalid configuration, or on the disk of another node",
    must_reach: &[],
    run: |run| {
        let dice = &mut run.dice();
        start_in_two_phases(dice);
        start_in_paxos(dice);
        start_in_tcc(dice);
    },
};

/// A change that makes a configuration invalid, or makes it belong to another cluster than the disk.
type Flaw<C> = fn(&mut C);

fn start_in_two_phases(dice: &mut Dice) {
    let config = Config::new(ClusterId(7), MANAGERS);
    let flaws: [Flaw<Config>; 7] = [
        |it| it.cluster = ClusterId(8),
        |it| it.members.reverse(),
        |it| it.members.clear(),
        |it| it.set_numbers_reserved(0),
        |it| it.max_tombstones = 0,
        |it| it.max_transactions = 0,
        |it| it.set_journal_slack(0),
    ];
    judge::<Coordinator<u32>, _>(&config, &MANAGERS, &flaws, dice);
    judge::<Participant<u32>, _>(&config, &MANAGERS, &flaws, dice);
    let stranger = Member { me: LEADERS[0], config: config.into() };
    assert!(Coordinator::<u32>::recover(stranger, &Image::default(), 0).is_err(), "only members start");
}

fn start_in_paxos(dice: &mut Dice) {
    let config = paxos::Config::new(ClusterId(7), LEADERS, ACCEPTORS, MANAGERS);
    let flaws: [Flaw<paxos::Config>; 8] = [
        |it| it.commit.cluster = ClusterId(8),
        |it| it.commit.set_numbers_reserved(0),
        |it| it.acceptors[1] = it.acceptors[0],
        |it| it.acceptors.reverse(),
        |it| it.leaders.push(it.leaders[0]),
        |it| it.leaders.push(it.acceptors[0]),
        |it| it.initial_acceptors = 1,
        |it| it.set_max_gaps(0),
    ];
    judge::<paxos::Leader<u32>, _>(&config, &LEADERS, &flaws, dice);
    judge::<paxos::Acceptor<u32>, _>(&config, &ACCEPTORS, &flaws, dice);
    judge::<paxos::ResourceManager<u32>, _>(&config, &MANAGERS, &flaws, dice);
}

fn start_in_tcc(dice: &mut Dice) {
    let config = tcc::Config::new(ClusterId(7), MANAGERS);
    let flaws: [Flaw<tcc::Config>; 3] = [
        |it| it.commit.cluster = ClusterId(8),
        |it| it.max_attempts = 0,
        // A reservation could expire while the coordinator still waits for another service.
        |it| it.reservation_timeout = Some(Delay::exactly(2 * it.commit.vote_timeout.max)),
    ];
    judge::<tcc::Coordinator<u32>, _>(&config, &MANAGERS, &flaws, dice);
    judge::<tcc::Service<u32>, _>(&config, &MANAGERS, &flaws, dice);
}

/// Starts one of `nodes`, which all have the role `M`. Then only that node recovers from its disk, and only
/// with the flawless configuration.
fn judge<M, C>(valid: &C, nodes: &[NodeId], flaws: &[Flaw<C>], dice: &mut Dice)
where
    M: Testable<Config = config::Member<C>>,
    C: Clone + Debug,
{
    let member = |me, config: &C| config::Member { me, config: Arc::new(config.clone()) };
    let owner = dice.pick(nodes);
    let mut cluster = Cluster::<M>::new(0);
    cluster.add(owner, member(owner, valid));
    let recovers = |me, config: &C| M::recover(member(me, config), cluster.disk(owner), 0).is_ok();
    for &me in nodes {
        assert_eq!(recovers(me, valid), me == owner, "whether {me} starts on the disk of {owner}");
    }
    for flaw in flaws {
        let mut config = valid.clone();
        flaw(&mut config);
        assert!(!recovers(owner, &config), "{owner} starts with {config:?}");
    }
}
