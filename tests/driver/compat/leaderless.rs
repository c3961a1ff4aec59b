//! Leaderless registers continue from the stores of `8ab20df7` and `c714d7c1`. `02338dec` has both kinds.
//!
//! In the archive of `c714d7c1`, member 3 has lost its disk, and its new store is excluded.
//!
//! In the archive of `8ab20df7`, three members use majority quorums. Member 3 was down during the last three writes, and needs a read repair:
//!
//! | key | members 1 and 2 | member 3 |
//! |---|---|---|
//! | `kept` | 1 | 1 |
//! | `changed` | 20 | 2 |
//! | `deleted` | a tombstone | 3 |
//! | `added` | 40 | nothing |

use quorate::driver::leaderless::{Leaderless, Setup, Status};
use quorate::id::NodeId;

use crate::fixture::{CLUSTER, Fixture, NODES, Network, PATIENCE, ok, wait_until};

const KEYS: [&str; 4] = ["kept", "changed", "deleted", "added"];

type Member = Leaderless<String, u32>;

fn setup(network: &Network, me: NodeId) -> Setup {
    let mut setup = Setup::new(CLUSTER, me, Network::addresses(&NODES));
    network.attach(&mut setup.options);
    setup.config.timeout = PATIENCE;
    setup
}

fn start(fixture: &Fixture, network: &Network, me: NodeId) -> Member {
    setup(network, me).start(fixture.store(me)).unwrap()
}

fn stop(member: &Member) {
    member.shutdown();
    ok(member.join_async());
}

fn put(member: &Member, key: &str, value: u32) {
    ok(member.put(&key.to_owned(), &value));
}

fn read_all(member: &Member) -> [Option<u32>; 4] {
    KEYS.map(|key| ok(member.get(&key.to_owned())))
}

fn write(fixture: &Fixture) {
    let network = Network::new();
    let members = NODES.map(|me| {
        setup(&network, me).create(fixture.store(me)).unwrap();
        start(fixture, &network, me)
    });
    wait_until("the founding", || members.iter().all(|member| member.status() == Status::Counting));

    // While one member is down, each write reaches both others.
    stop(&members[1]);
    put(&members[0], "kept", 1);
    put(&members[2], "changed", 2);
    put(&members[2], "deleted", 3);
    stop(&members[2]);
    let second = start(fixture, &network, NODES[1]);
    assert_eq!(read_all(&second), [Some(1), Some(2), Some(3), None]);
    put(&members[0], "changed", 20);
    ok(second.delete(&"deleted".to_owned()));
    put(&second, "added", 40);
    stop(&members[0]);
    stop(&second);
}

#[test]
fn registers_repair_a_stale_member_and_accept_writes() {
    assert_registers_continue("8ab20df7/leaderless");
}

#[test]
fn registers_of_0_1_4_continue() {
    assert_registers_continue("02338dec/leaderless");
}

fn assert_registers_continue(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write);
    let network = Network::new();

    // Each quorum includes the stale member, so a read can only end after its repair.
    let [second, third] = [NODES[1], NODES[2]].map(|me| start(&fixture, &network, me));
    assert_eq!([second.status(), third.status()], [Status::Counting; 2]);
    assert_eq!(read_all(&third), [Some(1), Some(20), None, Some(40)]);
    put(&third, "changed", 200);
    put(&third, "deleted", 300);
    stop(&second);
    stop(&third);

    // Member 1 has missed these writes. Their versions must be higher than the stored ones.
    let network = Network::new();
    let [first, third] = [NODES[0], NODES[2]].map(|me| start(&fixture, &network, me));
    assert_eq!(read_all(&first), [Some(1), Some(200), Some(300), Some(40)]);
    stop(&first);
    stop(&third);
}

fn write_with_an_excluded_store(fixture: &Fixture) {
    let network = Network::new();
    let create = |me| {
        setup(&network, me).create(fixture.store(me)).unwrap();
        start(fixture, &network, me)
    };
    let [first, second, third] = NODES.map(create);
    wait_until("the founding", || [&first, &second, &third].iter().all(|it| it.status() == Status::Counting));
    stop(&third);
    put(&first, "kept", 1);
    put(&second, "changed", 2);

    std::fs::remove_dir_all(fixture.store(NODES[2])).unwrap();
    let third = create(NODES[2]);
    wait_until("the exclusion", || third.status() == Status::Excluded);
    [first, second, third].iter().for_each(stop);
}

#[test]
fn an_excluded_store_stays_excluded_until_it_is_rebuilt() {
    assert_store_stays_excluded("c714d7c1/leaderless");
}

#[test]
fn an_excluded_store_of_0_1_4_stays_excluded() {
    assert_store_stays_excluded("02338dec/leaderless-excluded");
}

fn assert_store_stays_excluded(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write_with_an_excluded_store);
    let network = Network::new();

    // No other member is running yet, so the exclusion can only have come from the store.
    let third = start(&fixture, &network, NODES[2]);
    wait_until("the stored exclusion", || third.status() == Status::Excluded);

    let [first, second] = [NODES[0], NODES[1]].map(|me| start(&fixture, &network, me));
    ok(third.rebuild());
    stop(&first);
    assert_eq!(read_all(&third), [Some(1), Some(2), None, None]);
    stop(&second);
    stop(&third);
}
