//! Groups that are larger than the fan-out: what a change costs, and that it passes failed and older nodes.

use quorate::crdt::{DotStore, SetOp};
use quorate::durable::Image;

use super::board::{BoardOp, Boards, add};
use super::{Dice, Generator, Run, at_most, repeat};

const EPISODES: usize = 3;

const BYPASSED: &str = "a change passes dead relays";
const EMPTIED: &str = "a relay loses its disk";

pub(super) const RELAYS: Generator = Generator {
    claim: "a change costs three messages for each member, and reaches all that can be reached",
    must_reach: &[BYPASSED, EMPTIED],
    run: |run| repeat(run, 1, EPISODES, relay),
};

struct Tree {
    network: Boards,
    nodes: usize,
    fan_out: usize,
    /// The number of additions so far.
    count: usize,
}

fn relay(dice: &mut Dice, run: &mut Run) {
    let fan_out = 1 + dice.index(3);
    let nodes = fan_out + 2 + dice.index(6);
    let collects = dice.one_in(4);
    let network = Boards::configured(nodes, usize::MAX, |config| {
        config.fan_out = fan_out;
        config.max_message_delay = None;
        config.set_collect_after_events(if collects { 2 } else { u64::MAX });
    });
    let mut tree = Tree { network, nodes, fan_out, count: 0 };
    tree.rest();
    if collects {
        return tree.collect(dice);
    }
    tree.change_at_rest(dice.index(nodes));
    for _ in 0..EPISODES {
        let mut order = Vec::from_iter(0..nodes);
        dice.shuffle(&mut order);
        match dice.roll(0..=4) {
            0 => tree.change_under_load(dice),
            1 | 2 => {
                tree.bypass(&order[..2 + dice.index(nodes - 2)]);
                run.reach(BYPASSED);
            }
            _ => {
                tree.lose_disk(order[0], order[1], order[2]);
                run.reach(EMPTIED);
            }
        }
        tree.rest();
    }
    if dice.one_in(2) {
        tree.mix_releases(dice);
    }
}

impl Tree {
    fn change(&mut self, node: usize) {
        self.network.change(node, add(1));
        self.count += 1;
    }

    fn rest(&mut self) {
        at_most(self.network.rest(), 2 * self.nodes + 8, "the intervals until a large group is silent");
        assert_eq!(self.network.count(0), self.count, "each addition counts once");
    }

    /// Lets intervals pass in which only some links work.
    fn pass(&mut self, intervals: usize, works: impl Fn(usize, usize) -> bool) {
        let network = &mut self.network;
        for _ in 0..intervals {
            for _ in 0..20_000 {
                let Some(&(from, to, _)) = network.queue.front() else { break };
                if works(from, to) { network.deliver(1) } else { drop(network.queue.pop_front()) }
            }
            network.tick();
            for node in 0..self.nodes {
                let asked = network.queue.iter().filter(|(from, ..)| *from == node).count();
                assert!(asked <= self.fan_out, "node {node} asks {asked} members in one interval");
            }
        }
    }

    /// The change crosses each edge once, and the echo twice. No timer is needed.
    fn change_at_rest(&mut self, writer: usize) {
        self.network.sent = 0;
        self.change(writer);
        assert!(self.network.queue.len() <= self.fan_out + 2, "a writer sends only to its neighbours");
        assert_eq!(self.network.rest(), 0, "the echo ends a change without a timer");
        at_most(self.network.sent, 3 * (self.nodes - 1), "the messages for one change");
    }

    fn change_under_load(&mut self, dice: &mut Dice) {
        let writers = [(); 2].map(|()| dice.index(self.nodes));
        for _ in 0..8 {
            writers.into_iter().for_each(|node| self.change(node));
            self.network.hop();
        }
        self.network.drain();
        assert!(self.network.are_equal(), "no change needs a timer");
    }

    /// The first of the `alive` nodes writes. The others die after they have received that change, or before.
    fn bypass(&mut self, alive: &[usize]) {
        self.change(alive[0]);
        self.pass(1, |from, to| from == alive[0] || to == alive[0]);
        self.pass(2 * self.nodes + 4, |from, to| alive.contains(&from) && alive.contains(&to));
        for node in alive {
            assert_eq!(self.network.count(*node), self.count, "node {node} among {alive:?} has the change");
        }
        let asks_the_living = |(from, to, _): &(_, _, _)| alive.contains(from) && alive.contains(to);
        assert!(!self.network.queue.iter().any(asks_the_living), "only the dead are asked");
    }

    /// A node with an empty disk first meets only one that has missed a change. The others report that it has this change.
    fn lose_disk(&mut self, writer: usize, emptied: usize, behind: usize) {
        self.change(writer);
        self.pass(self.nodes, |from, to| from != behind && to != behind);
        self.network.queue.clear();
        self.network.peers[emptied].disk = Image::default();
        self.network.restart(emptied);
        self.pass(self.nodes, |from, to| [from, to] == [emptied, behind] || [to, from] == [emptied, behind]);
        assert!(!self.network.peers[emptied].is_idle(), "a run compares its digest with each member");
        self.pass(self.nodes, |from, to| from != emptied && to != emptied);
    }

    /// One node runs an older release, and sends to all.
    fn mix_releases(&mut self, dice: &mut Dice) {
        for is_old in [true, false] {
            let node = dice.index(self.nodes);
            self.network.peers[node].is_old = is_old;
            self.network.options(node).fan_out = if is_old { usize::MAX } else { 1 };
            self.network.restart(node);
        }
        self.change(dice.index(self.nodes));
        self.rest();
    }

    /// The collector may have reports about a member, but needs its digest.
    fn collect(&mut self, dice: &mut Dice) {
        let mute = 1 + dice.index(self.nodes - 1);
        let writer = dice.index(self.nodes);
        self.network.change_all(writer, [SetOp::Add(1), SetOp::Remove(1)].map(BoardOp::Tags));
        self.pass(self.nodes + 2, |from, to| (from, to) != (mute, 0));
        let is_collected = |network: &Boards| DotStore::is_empty(&network.board(0).tags);
        assert!(!is_collected(&self.network), "a collection waits for the digest of each member");
        self.rest();
        assert!(is_collected(&self.network), "a stable tombstone is collected");

        let retired = 1 + dice.index(self.nodes - 1);
        self.network.retire(writer, retired);
        // A group that becomes small relays nothing, so the timer spreads the decision.
        self.network.pass(self.nodes);
        for (node, peer) in self.network.peers.iter().enumerate().filter(|(node, _)| *node != retired) {
            let members = peer.machine.members().count();
            assert!(writer == retired || members == self.nodes - 1, "node {node} learns of a retirement");
        }
    }
}
