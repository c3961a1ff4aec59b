//! A coordinator on three nodes, under scripted faults.

use std::time::Duration;

use quorate::commit::coordinator::Refusal;
use quorate::driver::service::Location;
use quorate::driver::transactions::{
    BranchId, Error, Outcome, Resource, ResourceError, SelfDescribing, Setup, Status, Transactions, TxId,
    Vote, Work,
};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, MemberChange};
use quorate::testing::simulation::{Fault, Sim, SimNode, SimNodes, Simulation};
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

use super::fixture::{Account, answer, stop, wait};
use super::{DIRECTORY, scripted};

const COORDINATOR: NodeId = NodeId(100);
const TRANSFER: [(&str, i64); 2] = [("a", -5), ("b", 5)];

type Node = SimNode<Transactions<i64>>;

/// Three replicas that share two accounts.
struct Fixture {
    sim: Sim,
    nodes: SimNodes<Transactions<i64>>,
    a: Account,
    b: Account,
}

fn on_three_nodes(test: impl AsyncFn(Fixture) + Send + Sync + 'static) {
    simulate_three_nodes(crate::scenario(0..1), test);
}

fn simulate_three_nodes(simulation: Simulation, test: impl AsyncFn(Fixture) + Send + Sync + 'static) {
    simulation.run(async move |sim| {
        let accounts = [Account::default(), Account::default()];
        let [a, b] = accounts.clone();
        let nodes = sim.nodes(3, move |boot| {
            let [a, b] = accounts.clone();
            let mut setup = Setup::replicated(boot.cluster(), COORDINATOR, boot.me(), boot.members());
            // A new replica needs a snapshot as soon as there is one.
            setup.raft.as_mut().unwrap().trailing_entries = 0;
            if boot.is_joining() {
                setup = setup.joining();
            }
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.shared("a", a).shared("b", b).on_event(drop).open(boot.directory())?)
        });
        test(Fixture { sim, nodes, a, b }).await;
    });
}

impl Fixture {
    /// The leader, and the two others.
    async fn roles(&self) -> [Node; 3] {
        let known = async |node: &Transactions<i64>| {
            let health = node.cluster().unwrap().health();
            health.status.leader.filter(|_| health.is_ready()).ok_or("no leader")
        };
        let leader = self.nodes.retry(known).await;
        let mut all = self.nodes.all();
        all.sort_by_key(|node| node.id() != leader);
        [0, 1, 2].map(|at| all[at].clone())
    }

    /// Gives the vote of `lost` to a new node.
    async fn replace(&self, lost: &Node) -> Node {
        let joiner = self.nodes.add();
        let node = joiner.id();
        let store =
            self.nodes.retry(async |it| it.cluster().unwrap().joining_store().ok_or("a member")).await;
        let address = Location::try_from(joiner.address()).unwrap().to_bytes();
        let changes = [
            MemberChange::Add { node, store, address },
            MemberChange::Promote { node, replaces: Some(lost.id()) },
        ];
        self.nodes.retry(async |it| it.cluster().unwrap().change_members(changes.clone()).await).await;
        let has_vote = async |it: &Transactions<i64>| {
            let members = it.cluster().unwrap().members();
            members
                .into_iter()
                .find(|it| it.node == node && it.status == raft::Status::Voter)
                .ok_or("a learner")
        };
        self.nodes.retry(has_vote).await;
        joiner
    }

    fn balances(&self) -> [i64; 2] {
        [self.a.settled(), self.b.settled()]
    }
}

async fn transfer(node: &Node) -> Result<TxId, Error> {
    node.call(async |transactions| transactions.run(TRANSFER).await).await.unwrap()
}

#[test]
fn a_lost_leader_blocks_nothing_and_is_replaced() {
    on_three_nodes(async |fixture| {
        let [leader, second, third] = fixture.roles().await;
        fixture.b.state().failing.insert("commit");
        transfer(&second).await.unwrap();
        fixture.b.state().hanging.insert("prepare");
        let undecided = second.call(async |transactions| transactions.run(TRANSFER)).await.unwrap();
        wait("the second prepare", || fixture.b.count("prepare") == 2);
        leader.destroy();
        leader.stopped().await;
        fixture.b.state().failing.clear();
        fixture.b.state().hanging.clear();
        assert_eq!(fixture.balances(), [-5, 5]);
        assert!(matches!(undecided.await, Err(Error::Unknown { .. })));

        let joiner = fixture.replace(&leader).await;
        third.destroy();
        fixture.sim.sleep(Duration::from_secs(5)).await;
        transfer(&joiner).await.unwrap();
        assert_eq!(fixture.balances(), [-10, 10]);
    });
}

#[test]
fn a_leader_replaces_its_rotten_snapshot() {
    const ROTTEN: &str = "a snapshot is rotten";

    simulate_three_nodes(Simulation::new(0..8).must_reach([ROTTEN]), async |fixture| {
        let [leader, lost, _] = fixture.roles().await;
        for _ in 0..10 {
            transfer(&leader).await.unwrap();
        }
        // The seed draws the limit that decides whether there is a snapshot. Its catalog has the names of the resources.
        let names = b"\x02\x01a\x01b";
        for path in leader.files(DIRECTORY).unwrap() {
            let offset = leader.read_file(&path).unwrap().windows(names.len()).position(|it| it == names);
            if let Some(offset) = offset.filter(|_| path.extension().is_some_and(|it| it == "snap")) {
                leader.flip_bit(path, offset).unwrap();
                fixture.sim.count(ROTTEN);
            }
        }
        lost.destroy();
        transfer(&fixture.replace(&lost).await).await.unwrap();
        assert_eq!((leader.starts(), leader.last_error()), (1, None));
    });
}

#[test]
fn a_follower_gives_the_answers_of_the_leader() {
    on_three_nodes(async |fixture| {
        let [_, follower, _] = fixture.roles().await;
        let ask = async |transactions: &Transactions<i64>| {
            assert!(
                matches!(transactions.run([("c", 1)]).await, Err(Error::NoSuchResource(name)) if name == "c")
            );
            assert!(matches!(transactions.run([("a", 1); 2]).await, Err(Error::DuplicateResource(_))));
            let huge = transactions.run([("c".repeat(9 << 20), 1)]).await;
            assert!(matches!(huge, Err(Error::Refused(Refusal::TooLarge { .. }))));
            fixture.b.state().failing = ["prepare"].into();
            let error = transactions.run(TRANSFER).await.unwrap_err().to_string();
            assert!(error.ends_with("\"b\" did not prepare: prepare is broken"), "{error}");

            fixture.b.state().failing = ["commit"].into();
            let tx = transactions.run(TRANSFER).await.unwrap();
            assert_eq!(fixture.a.state().balance, -5, "the caller reads its write");
            assert!(
                matches!(transactions.status(tx).await, Ok(Status::Decided { awaited, .. }) if awaited == ["b"])
            );
            assert_eq!(
                transactions.write_off("b").await.unwrap().transactions,
                [(tx, Some(Outcome::Commit))]
            );
            assert!(matches!(transactions.run(TRANSFER).await, Err(Error::WrittenOff(_))));
        };
        follower.call(ask).await.unwrap();
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_write_off_that_fits_no_command_is_refused() {
    Simulation::new(0..1).default_limits().repeat_first(0).run(async |sim| {
        let lost = Account::default();
        lost.state().failing.insert("commit");
        let nodes = sim.nodes(1, move |boot| {
            let mut setup = Setup::replicated(boot.cluster(), COORDINATOR, boot.me(), boot.members());
            setup.config.resend_interval = Delay::exactly(Duration::from_secs(600));
            setup.config.max_work_bytes = 1024;
            setup.raft.as_mut().unwrap().max_command_bytes = 20 << 10;
            setup.create(boot.directory())?;
            Ok(setup.shared("a", lost.clone()).on_event(drop).open(boot.directory())?)
        });
        let ask = async |transactions: &Transactions<i64>| {
            let mut last = 0;
            for _ in 0..100 {
                for reply in [(); 20].map(|()| transactions.run([("a", 1)])) {
                    last = reply.await.unwrap().number.max(last);
                }
            }
            let refused = transactions.write_off("a").await;
            assert!(matches!(refused, Err(Error::Refused(Refusal::ReportTooLarge { .. }))), "{refused:?}");
            let next = transactions.run([("a", 1)]).await.unwrap();
            assert_eq!(next.number, last + 1, "the coordinator has restarted");
        };
        nodes.any().call(ask).await.unwrap();
    });
}

#[test]
fn a_clean_stop_of_the_leader_fails_no_transaction() {
    on_three_nodes(async |fixture| {
        let [leader, follower, _] = fixture.roles().await;
        let client = async |number| {
            for round in 0..10 {
                if (number, round) == (0, 3) {
                    fixture.sim.inject(Fault::Stop(leader.host()));
                }
                transfer(&follower).await.unwrap();
            }
        };
        fixture.sim.concurrently(4, client).await;
        leader.stopped().await;
        assert_eq!(fixture.balances(), [-200, 200]);
    });
}

#[test]
fn a_hung_disk_withholds_no_answer() {
    for hung in 0..2 {
        on_three_nodes(async move |fixture| {
            let node = &fixture.roles().await[hung];
            fixture.sim.inject(Fault::HungDisk(node.host()));
            let result = fixture.sim.timeout(Duration::from_secs(30), transfer(node)).await;
            fixture.sim.heal_all();
            fixture.sim.sleep(Duration::from_secs(30)).await;
            // A follower forwards the request without its disk. A leader is deposed before it can decide.
            let is_leader = hung == 0;
            match result.expect("an answer") {
                Err(Error::Unknown { .. }) if is_leader => assert_eq!(fixture.balances(), [0, 0]),
                Ok(_) if !is_leader => assert_eq!(fixture.balances(), [-5, 5]),
                other => panic!("{other:?}; at the leader: {is_leader}"),
            }
        });
    }
}

#[test]
fn a_leader_yields_once_if_its_scans_fail() {
    on_three_nodes(async |fixture| {
        let [first, follower, _] = fixture.roles().await;
        fixture.b.state().failing.insert("prepared");
        let mut leaders = vec![first.id()];
        while fixture.sim.now() < Duration::from_secs(60) {
            follower.call(async |transactions| transactions.run([("a", 1)]).await).await.unwrap().unwrap();
            leaders.push(fixture.roles().await[0].id());
            fixture.sim.sleep(Duration::from_secs(1)).await;
        }
        leaders.dedup();
        assert!((3..=4).contains(&leaders.len()), "each replica yields once: {leaders:?}");
        let follows_ring = leaders.windows(2).all(|pair| pair[1].0 == pair[0].0 % 3 + 1);
        assert!(follows_ring, "each replica gets a turn: {leaders:?}");
    });
}

#[test]
fn a_node_without_a_majority_begins_nothing() {
    on_three_nodes(async |fixture| {
        let [leader, ..] = fixture.roles().await;
        fixture.sim.inject(Fault::Isolate(leader.host()));
        assert!(matches!(transfer(&leader).await, Err(Error::Unknown { .. })));
        assert!(matches!(transfer(&leader).await, Err(Error::NoLeader)));
        assert_eq!(fixture.a.count("prepare"), 0);
    });
}

#[test]
fn a_leader_runs_no_transaction_of_a_twin_cluster() {
    const LEADER: NodeId = NodeId(1);
    const FOLLOWER: NodeId = NodeId(2);

    crate::scenario(0..1).run(async |sim| {
        let account = Account::default();
        let shared = account.clone();
        let own = sim.nodes(2, move |boot| {
            let mut setup = Setup::replicated(boot.cluster(), COORDINATOR, boot.me(), boot.members());
            // Both clusters have the same leader in the same term, and retain it.
            let raft = setup.raft.as_mut().unwrap();
            raft.check_quorum = false;
            raft.disk_timeout = Duration::from_secs(20);
            raft.election_timeout =
                Delay::exactly(Duration::from_secs(if boot.me() == LEADER { 1 } else { 20 }));
            setup.create(boot.directory())?;
            Ok(setup.shared("a", shared.clone()).open(boot.directory())?)
        });
        let twin = own.twin();
        for cluster in [&own, &twin] {
            cluster.retry(async |transactions| transactions.run([("a", 1)]).await).await;
        }
        let swap = Fault::SwapAddresses(own.get(LEADER).host(), twin.get(LEADER).host());
        sim.inject(swap);
        sim.sleep(Duration::from_secs(1)).await;
        twin.get(FOLLOWER).call(async |transactions| drop(transactions.run([("a", 100)]))).await.unwrap();
        sim.sleep(Duration::from_secs(1)).await;
        sim.heal(swap);
        own.get(LEADER).call(async |transactions| transactions.run([("a", 1)]).await).await.unwrap().unwrap();
        assert_eq!(account.settled(), 3);
    });
}

/// A group of one.
fn replica<W: Work>(coordinator: NodeId) -> Setup<W> {
    Setup::replicated(ClusterId(1), coordinator, NodeId(1), [(NodeId(1), "127.0.0.1:7100")]).on_event(drop)
}

#[test]
fn a_wrong_setup_of_a_replica_is_refused() {
    scripted(|_| {
        let refusal = |setup: Setup<i64>| setup.create(DIRECTORY).unwrap_err().to_string();
        assert!(
            refusal(replica(COORDINATOR).resource("a", Account::default())).contains("add it with `shared`")
        );
        assert!(refusal(replica(NodeId(1))).contains("the id of a node"));
        let mut large = replica(COORDINATOR);
        large.config.max_work_bytes = 4 << 20;
        assert!(refusal(large).contains("raft.max_command_bytes"));

        // Neither kind of coordinator takes the other's store for its own.
        let single = Setup::new().shared("a", Account::default()).open("/single").unwrap();
        answer(single.run([("a", 1)])).unwrap();
        stop!(single);
        replica::<i64>(COORDINATOR).open("/single").unwrap_err();
        replica::<i64>(COORDINATOR).create(DIRECTORY).unwrap();
        Setup::<i64>::new().open(DIRECTORY).unwrap_err();
    });
}

/// An account whose work is any type with an amount.
struct Typed<W>(Account, fn(&W) -> i64);

impl<W: Work> Resource<W> for Typed<W> {
    async fn prepare(&self, id: &BranchId, work: &W) -> Result<Vote, ResourceError> {
        self.0.prepare(id, &self.1(work)).await
    }

    async fn commit(&self, id: &BranchId, work: &W) -> Result<(), ResourceError> {
        let prepared = self.0.state().prepared.get(&id.to_string()).copied();
        assert!(prepared.is_none_or(|amount| amount == self.1(work)), "the work is read as other values");
        self.0.commit(id, &self.1(work)).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.abort(id).await
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        self.0.prepared(prefix).await
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Booking {
    account: i64,
    cents: i64,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Reordered {
    cents: i64,
    account: i64,
}

impl quorate::Payload for Booking {
    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

impl quorate::Payload for Reordered {
    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

#[test]
fn the_type_of_work_in_the_log_may_change() {
    fn open<W: Work>(account: &Account, cents: fn(&W) -> i64) -> Transactions<W> {
        replica(COORDINATOR).shared("a", Typed(account.clone(), cents)).open(DIRECTORY).unwrap()
    }

    scripted(|_| {
        let account = Account::default();
        replica::<i64>(COORDINATOR).create(DIRECTORY).unwrap();
        let first = open(&account, |work: &Booking| work.cents);
        account.state().failing.insert("commit");
        answer(first.run([("a", Booking { account: 4711, cents: 5 })])).unwrap();
        stop!(first);

        account.state().failing.clear();
        let second = open(&account, |work: &Reordered| work.cents);
        assert_eq!(account.settled(), 5);
        second.shutdown();
        second.join().unwrap();

        let third = open(&account, |work: &SelfDescribing<(String, i64)>| work.1);
        answer(third.run([("a", SelfDescribing::new(("tip".to_owned(), 2)).unwrap())])).unwrap();
        assert_eq!(account.settled(), 7);
    });
}

#[test]
fn failed_scans_far_apart_move_no_leadership() {
    on_three_nodes(async |fixture| {
        let [leader, ..] = fixture.roles().await;
        for _ in 0..2 {
            fixture.b.state().failing.insert("prepared");
            fixture.sim.sleep(Duration::from_secs(7)).await;
            fixture.b.state().failing.clear();
            fixture.sim.sleep(Duration::from_secs(10)).await;
            assert_eq!(fixture.roles().await[0].id(), leader.id());
        }
    });
}

#[test]
fn a_successor_gets_the_receipts() {
    on_three_nodes(async |fixture| {
        let [leader, follower, _] = fixture.roles().await;
        fixture.b.stall_with_receipts(&["of b"]);
        transfer(&follower).await.unwrap();
        leader.destroy();
        leader.stopped().await;
        assert_eq!(fixture.b.next_receipts(), ["of b"]);
    });
}

#[test]
fn receipts_wait_for_their_level() {
    scripted(|_| {
        let account = Account::default();
        let open = |max_level| {
            let mut setup = replica(COORDINATOR).shared("a", account.clone());
            setup.max_level = max_level;
            setup.open(DIRECTORY).unwrap()
        };
        replica::<i64>(COORDINATOR).create(DIRECTORY).unwrap();
        for (max_level, stored) in [(0, &[][..]), (1, &["of a"])] {
            account.stall_with_receipts(&["of a"]);
            let first = open(max_level);
            answer(first.run([("a", 1)])).unwrap();
            assert_eq!(account.next_receipts(), ["of a"]);
            stop!(first);

            let second = open(max_level);
            assert_eq!(account.next_receipts(), stored);
            account.state().failing.clear();
            account.settled();
            second.shutdown();
            second.join().unwrap();
        }
    });
}

/// A follower forwards more requests than fit into its window. The replies are lost, for a short or a long time.
#[test]
fn verdicts_are_true_when_a_full_window_gets_no_reply() {
    const BURST: i64 = 264;
    for outage in [3, 12].map(Duration::from_secs) {
        on_three_nodes(async move |fixture| {
            let [leader, follower, _] = fixture.roles().await;
            transfer(&follower).await.unwrap();
            fixture.sim.inject(Fault::CutOneWay(leader.host(), follower.host()));
            // Most requests only fill the window: the leader has no such resource. The others add one bit each.
            let work = |number: i64| if number % 12 == 11 { ("b", 8 << (number / 12 * 2)) } else { ("c", 0) };
            let burst =
                async |node: &Transactions<i64>| Vec::from_iter((0..BURST).map(|it| node.run([work(it)])));
            let replies = follower.call(burst).await.unwrap();
            fixture.sim.sleep(outage).await;
            fixture.sim.inject(Fault::Reset(follower.host()));
            fixture.sim.heal_all();
            fixture.sim.sleep(Duration::from_secs(3)).await;

            let mut unexplained = fixture.b.settled() - 5;
            let mut has_unknown_commit = false;
            for ((_, bit), reply) in (0..BURST).map(work).zip(replies) {
                let has_run = unexplained & bit != 0;
                unexplained &= !bit;
                match reply.await {
                    Err(Error::Unknown { .. }) => has_unknown_commit |= has_run,
                    verdict => assert_eq!(verdict.is_ok(), has_run, "{verdict:?}"),
                }
            }
            assert_eq!(unexplained, 0, "a request has run twice");
            assert!(has_unknown_commit, "no reply was lost");
        });
    }
}
