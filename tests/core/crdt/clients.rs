//! One server and clients that are not members, as the guide describes them: plain states that exchange patches.

use quorate::clock::Epoch;
use quorate::crdt::{
    Crdt, Delta, Document, Fields, GCounter, List, LwwRegister, Patch, RecordMap, RecordMapOp, Replica,
};
use quorate::id::NodeId;
use quorate::wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::history::dice;
use crate::network::encoded;

#[derive(Clone, Default, PartialEq, Fields)]
struct Board {
    cards: RecordMap<usize, LwwRegister<usize>>,
    text: List<char>,
    likes: GCounter,
}

type State = Crdt<Document<Board>>;
type Draw<'a> = &'a mut dyn FnMut(usize) -> usize;

const SERVER: usize = 0;
const NODES: usize = 5;

fn sent<T: Serialize + DeserializeOwned>(value: &T) -> T {
    wire::decode(&encoded(value)).unwrap()
}

fn patch_for(receiver: &State, sender: &State) -> Patch<Document<Board>> {
    sent(&sender.patch(receiver.seen()).packed())
}

/// The replica of the session with this number. Like a random epoch, its epoch takes the full eight bytes.
fn session(number: usize) -> Replica {
    let number = number as u64;
    let mut replica =
        Replica::new(NodeId(number % 1000), Epoch((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    replica.set_wall_time(number);
    replica
}

/// Replaces up to five characters with a word, and increments the counter.
fn edit(state: &State, draw: Draw<'_>) -> Vec<BoardOp> {
    let start = draw(state.text.len() + 1);
    let end = state.text.len().min(start + 5);
    let word = ('a'..='z').skip(draw(20)).take(5);
    let splice = state.text.splice_ops(start..end, word).unwrap();
    splice.into_iter().map(BoardOp::Text).chain([BoardOp::Likes(1)]).collect()
}

#[derive(Default)]
struct Group {
    states: [State; NODES],
    backups: [State; NODES],
    deltas: Vec<Delta<Document<Board>>>,
    /// Counts the patches that a server ignored because it had been restored.
    ignored: usize,
}

impl Group {
    fn restore(&mut self, node: usize) {
        self.states[node] = State::from_saved(&self.backups[node].save().unwrap()).unwrap();
    }

    /// If the client is connected, the server receives the delta and forwards it to another client.
    fn change(&mut self, client: usize, draw: Draw<'_>) {
        let state = &mut self.states[client];
        let key = draw(4);
        let card = match draw(3) {
            0 => RecordMapOp::Remove(key),
            1 if state.cards.get(&key).is_some() => RecordMapOp::Update(key, draw(100)),
            _ => RecordMapOp::Insert(key, vec![draw(100)]),
        };
        let ops = edit(state, draw).into_iter().chain([BoardOp::Cards(card)]);
        let delta = state.apply_all(&mut session(self.deltas.len()), ops).unwrap();
        if draw(2) == 0 {
            let received = sent(&delta.packed());
            for node in [SERVER, draw(NODES)] {
                if !received.follows(&self.states[node]) {
                    break;
                }
                self.states[node].join(&received);
            }
        }
        self.deltas.push(delta);
    }

    /// Either patch may be lost, and the server may be restored before the client's patch arrives.
    fn connect(&mut self, client: usize, draw: Draw<'_>) {
        let for_client = patch_for(&self.states[client], &self.states[SERVER]);
        let for_server = patch_for(&self.states[SERVER], &self.states[client]);
        if draw(6) == 0 {
            self.restore(SERVER);
        }
        if draw(6) > 0 {
            self.states[client].join_patch(&for_client).unwrap();
        }
        if draw(6) == 0 {
            return;
        }
        self.ignored += usize::from(!for_server.follows(&self.states[SERVER]));
        for node in [SERVER, draw(NODES)] {
            let before = self.states[node].clone();
            assert_eq!(self.states[node].join_patch(&for_server).is_ok(), for_server.follows(&before));
            if !for_server.follows(&before) {
                assert!(self.states[node] == before, "a patch that does not follow changes nothing");
                return;
            }
            if node == SERVER {
                let has_all = self.states[SERVER].seen().is_superset(self.states[client].seen());
                assert!(has_all, "a patch that follows delivers all changes of the client");
            }
        }
    }

    /// Each state must equal the join of the deltas whose events it claims to have.
    fn check(&self, node: usize) {
        let state = &self.states[node];
        let mut expected = State::default();
        for delta in self.deltas.iter().filter(|delta| state.seen().is_superset(delta.events())) {
            expected.join(delta);
        }
        assert!(*state == expected && state.text.iter().eq(expected.text.iter()), "node {node}");
    }
}

#[test]
fn patches_lose_no_change_and_count_none_twice() {
    let mut ignored = 0;
    for seed in crate::tier::seeds(0..40) {
        let draw = &mut dice(seed);
        let mut group = Group::default();
        for _ in 0..120 {
            let client = 1 + draw(NODES - 1);
            let node = draw(NODES);
            match draw(10) {
                0 => group.backups[node] = group.states[node].clone(),
                1 => group.restore(node),
                2..=5 => group.change(client, draw),
                _ => group.connect(client, draw),
            }
            [SERVER, client, node].into_iter().for_each(|node| group.check(node));
        }
        ignored += group.ignored;
    }
    assert!(ignored > 0, "no patch has met a restored server");
}

#[test]
fn follows_distinguishes_an_ignored_patch_from_a_known_one() {
    let draw = &mut dice(0);
    let mut client = State::default();
    let _ = client.apply_all(&mut session(0), edit(&client, draw)).unwrap();
    let mut server = client.clone();
    let _ = client.apply_all(&mut session(1), edit(&client, draw)).unwrap();
    let patch = patch_for(&server, &client);

    let mut restored = State::default();
    assert!(!patch.follows(&restored) && restored.join_patch(&patch).is_err());
    assert!(patch.follows(&server) && server.join_patch(&patch).unwrap());
    assert!(patch.follows(&server) && !server.join_patch(&patch).unwrap());
}

/// The guide states these sizes.
#[test]
fn the_state_and_a_connection_grow_with_each_session() {
    const SESSIONS: usize = 500;

    let draw = &mut dice(0);
    let mut server = State::default();
    let text = server.text.splice_ops(0..0, ['.'; 2000]).unwrap();
    let _ = server.apply_all(&mut session(0), text.into_iter().map(BoardOp::Text)).unwrap();
    let empty_bytes = server.save().unwrap().len();
    let mut client = State::default();
    for number in 1..=SESSIONS {
        if number == SESSIONS - 10 {
            client = server.clone();
        }
        let _ = server.apply_all(&mut session(number), edit(&server, draw)).unwrap();
    }
    let digests = [&client, &server].map(|state| encoded(state.seen()).len());
    let patches =
        [patch_for(&client, &server), patch_for(&server, &client)].map(|patch| encoded(&patch).len());
    let connection = digests.iter().chain(&patches).sum::<usize>() / SESSIONS;
    let saved = (server.save().unwrap().len() - empty_bytes) / SESSIONS;
    println!("for each session: {saved} bytes in the state, {connection} in a connection");
    assert!(saved <= 85 && connection <= 60);
}
