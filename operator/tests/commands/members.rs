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

#[test]
fn a_node_without_room_gets_no_vote_until_it_has_some() {
    let mut cluster = Cluster::of(1);
    let store = cluster.prepare(2, "--max-disk-bytes 2000000");
    let add = format!("add {} --store {store}", cluster.named(2));
    wait("the refusal", || {
        let error = cluster.change(&[1], &format!("{add} --timeout 3")).unwrap_err();
        error.contains("its disk is too small").then_some(())
    });
    assert_eq!(cluster.status(1).unwrap()["members"][1]["role"], "learner");
    cluster.write(1, [1]);

    cluster.processes.kill([2]);
    cluster.options.insert(2, cluster.node(2));
    cluster.start(2);
    assert_contains(&cluster.change(&[1], &format!("{add} --timeout 100")).unwrap(), "node 2 is a voter");
}

#[test]
fn the_status_tells_a_restarted_node_from_an_emptied_one() {
    let cluster = Cluster::of(2);
    cluster.write(1, [1]);
    cluster.processes.kill([1, 2]);
    let shows = |cluster: &Cluster, id: u16, text: &str| {
        wait(text, || cluster.run(&format!("status --dir @{id}")).ok().filter(|it| it.contains(text)));
    };
    cluster.start(1);
    shows(&cluster, 1, "its log has entries up to");

    std::fs::remove_dir_all(cluster.path("2")).unwrap();
    cluster.succeeds(&format!("init {}", cluster.options[&2]));
    cluster.start(2);
    shows(&cluster, 2, "rejected by n1: another store");
}

#[test]
fn a_store_that_cannot_be_used_gets_a_remedy_that_fits() {
    let cluster = Cluster::of(1);
    cluster.processes.kill([1]);
    cluster.fails(&format!("run {} --peer {}", cluster.node(1), cluster.named(2)), "at one node only");
    std::fs::write(cluster.path("1/quorate.wal"), "").unwrap();
    cluster.fails(&format!("run {}", cluster.node(1)), "Replace the node by one with a new id");
    cluster.fails(&format!("recover {} --cluster 2", cluster.node(1)), "use the disk of another node");
}

#[test]
fn the_leadership_is_handed_over_only_to_a_live_voter() {
    let cluster = Cluster::of(3);
    let all = [1, 2, 3];
    wait("a handover that no election disturbs", || {
        let old = cluster.leader(&all);
        let new = old % 3 + 1;
        let command = format!("members lead {new} --dir @{old}");
        assert_eq!(cluster.run(&command).ok()?, format!("node {new} leads\n"));
        cluster.status(new).filter(|status| status["leader"] == new)?;
        cluster.run(&command).ok()
    });
    assert_contains(&cluster.change(&all, "lead 9").unwrap_err(), "the handover to node 9 has failed");

    cluster.processes.kill([3]);
    wait("a refusal without an attempt", || {
        cluster.change(&[1, 2], "lead 3").err().filter(|error| error.contains("Choose another voter"))
    });
}
