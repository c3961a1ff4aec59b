//! Changes of the members.

use example_support::wait;

use crate::cluster::{Cluster, assert_contains};

#[test]
fn a_dead_member_is_replaced_despite_mistakes() {
    let mut cluster = Cluster::of(3);
    cluster.write(1, 0..5);
    cluster.processes.kill([3]);
    let alive = [1, 2];
    wait("the leader to miss node 3", || {
        let members = &cluster.status(cluster.leader(&alive))?["members"];
        (members[2]["live"] == false && members[0]["live"] == true && members[1]["live"] == true)
            .then_some(())
    });
    assert_contains(&cluster.change(&alive, "remove 2").unwrap_err(), "no majority");
    assert_contains(&cluster.change(&alive, "remove 9").unwrap_err(), "not a member");

    let store = cluster.prepare(4, "");
    wait("the node to print its store", || cluster.processes.log(4).contains(&store).then_some(()));
    let mistyped = cluster.named(9).replacen('9', "4", 1);
    let error = cluster
        .change(&alive, &format!("replace 3 --with {mistyped} --store {store} --timeout 3"))
        .unwrap_err();
    assert_contains(&error, "no progress for 3 s: node 4");
    assert_contains(&error, "correct the address");
    let replace =
        format!("replace 3 --with {} --store {store} --metadata four --timeout 100", cluster.named(4));
    assert_contains(&cluster.change(&alive, &replace).unwrap(), "node 4 has replaced node 3");

    // Node 4 is now part of every majority.
    wait("node 2 to learn of the end", || {
        cluster.status(2).filter(|status| status["members"][2]["node"] == 4)
    });
    cluster.processes.kill([1]);
    cluster.write(4, [5]);
    assert_eq!(cluster.read(4), (0..6).collect());
    let list = cluster.succeeds("members --dir @4");
    assert_eq!(list.lines().map(|line| &line[..1]).collect::<String>(), "124");
    assert_contains(&list, &format!("{} four", &cluster.named(4)[2..]));
}

#[test]
fn a_follower_names_the_leader_which_can_remove_itself() {
    let mut cluster = Cluster::empty();
    cluster.found(2, |id| if id == 2 { "--patient" } else { "" }.to_owned());
    cluster.fails("members remove 1 --dir @2", &format!("at node 1 ({})", &cluster.named(1)[2..]));

    let by_name = cluster.named(2).replace("127.0.0.1", "localhost");
    cluster.change(&[1], &format!("move {by_name}")).unwrap();
    assert_contains(&cluster.succeeds("members --dir @1"), &by_name[2..]);

    assert_contains(&cluster.change(&[1], "remove 1").unwrap(), "node 1 is removed");
    assert_eq!(cluster.status(1).unwrap()["condition"], "removed");
    cluster.fails("status --dir @1 --wait 0", "removed");
    assert_eq!(cluster.leader(&[2]), 2);
    cluster.processes.kill([1]);
    cluster.write(2, [1]);
}

#[test]
fn the_remedy_for_a_wrong_store_works() {
    let mut cluster = Cluster::of(1);
    cluster.prepare(2, "");
    let error =
        cluster.change(&[1], &format!("add {} --store store-5 --timeout 2", cluster.named(2))).unwrap_err();
    assert_contains(&error, "`members remove 2`");
    cluster.change(&[1], "remove 2").unwrap();
    let store = cluster.prepare(3, "");
    cluster.change(&[1], &format!("add {} --store {store} --timeout 100", cluster.named(3))).unwrap();
    cluster.await_ready(3);
}
