//! The program of the guide: the alternating bit protocol holds only on ordered channels.

use quorate_check::actor::MachineActor;
use quorate_check::prelude::*;
use quorate_check::stateright::actor::{ActorModel, LossyNetwork, Network};
use quorate_check::stateright::{Checker, Expectation, Model};

const ITEMS: [u8; 3] = [0, 1, 2];
const IN_ORDER: &str = "each item arrives once, in order";
const COMPLETE: &str = "all items arrive";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
enum Frame {
    Data { bit: usize, item: u8 },
    Ack { bit: usize },
}

/// Node 0 repeats each item until node 1 acknowledges its bit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Peer {
    is_sender: bool,
    acknowledged: usize,
    received: Vec<u8>,
}

impl Machine for Peer {
    type Config = ();
    type Message = Frame;
    type Timer = ();
    type Request = Never;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start | Input::Timer(()) if self.is_sender => {
                let Some(&item) = ITEMS.get(self.acknowledged) else { return };
                cx.send(NodeId(1), Frame::Data { bit: self.acknowledged % 2, item });
                cx.set_timer((), Delay::exactly(std::time::Duration::from_millis(50)));
            }
            Input::Message { from, message: Frame::Data { bit, item } } => {
                if bit == self.received.len() % 2 {
                    self.received.push(item);
                }
                cx.send(from, Frame::Ack { bit });
            }
            Input::Message { message: Frame::Ack { bit }, .. } if bit == self.acknowledged % 2 => {
                self.acknowledged += 1;
            }
            _ => {}
        }
    }
}

fn search(network: Network<Frame>) -> impl Checker<ActorModel<MachineActor<Peer>>> {
    let peer = MachineActor::new(|me, _disk| Ok(Peer { is_sender: me == NodeId(0), ..Peer::default() }));
    ActorModel::new((), ())
        .actors([peer.clone(), peer])
        .init_network(network)
        .lossy_network(LossyNetwork::Yes)
        .within_boundary(|_, state| state.network.len() <= 3)
        .property(Expectation::Always, IN_ORDER, |_, state| {
            ITEMS.starts_with(&state.actor_states[1].machine().received)
        })
        .property(Expectation::Sometimes, COMPLETE, |_, state| {
            state.actor_states[1].machine().received == ITEMS
        })
        .checker()
        .spawn_bfs()
        .join()
}

#[test]
fn one_bit_suffices_on_ordered_channels() {
    let checker = search(Network::new_ordered([]));
    checker.assert_no_discovery(IN_ORDER);
    checker.assert_any_discovery(COMPLETE);
}

#[test]
fn a_late_frame_is_taken_for_a_new_one() {
    let checker = search(Network::new_unordered_nonduplicating([]));
    println!("{}", checker.assert_any_discovery(IN_ORDER));
}
