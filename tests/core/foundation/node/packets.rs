//! Identities, capabilities and fragments, with a machine that sends bytes.

use proptest::prelude::*;
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Capabilities, Context, Input, InputOf, Machine, Never, Origin};
use quorate::node::{
    NodeWarning, PacketError, StreamStep, WireAction, WireNode, WireOptions, WireStartError,
};
use quorate::time::Time;
use quorate::wire::EncodeError;
use quorate::wire::frame::{self, Address, Decoder, Expected, FrameError};

use crate::fixture::{MTU, ONE, TWO, options, seeded_options};

/// Sends each request to the second node, and reports each message. Only a new release understands an empty one.
struct Courier<const IS_NEW: bool = true>;

impl<const IS_NEW: bool> Machine for Courier<IS_NEW> {
    type Config = ();
    type Message = Vec<u8>;
    type Timer = Never;
    type Request = Vec<u8>;
    type Cell = ();
    type Entry = ();
    type Notice = Vec<u8>;

    const CAPABILITIES: Capabilities = if IS_NEW { Capabilities::bit(40) } else { Capabilities::NONE };

    fn for_peer(message: Vec<u8>, peer: Capabilities) -> Option<Vec<u8>> {
        (!message.is_empty() || peer.contains(Capabilities::bit(40))).then_some(message)
    }

    fn is_urgent(message: &Vec<u8>) -> bool {
        message == b"!"
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request(bytes) => cx.send(TWO, bytes),
            Input::Message { message, .. } => cx.notify(message),
            _ => {}
        }
    }
}

fn courier<const IS_NEW: bool>(options: WireOptions) -> WireNode<Courier<IS_NEW>> {
    WireNode::recover_with(options, (), &Image::default(), |()| Ok(Courier)).unwrap()
}

/// The packets and the notices of a node.
fn drain<const IS_NEW: bool>(node: &mut WireNode<Courier<IS_NEW>>) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    let mut packets = Vec::new();
    let mut notices = Vec::new();
    while let Some(action) = node.poll(Time::ZERO) {
        match action {
            WireAction::Send { packet, .. } => packets.push(packet),
            WireAction::Notify(notice) => notices.push(notice),
            WireAction::Warn(warning) => panic!("{warning}"),
            WireAction::Store(_) => panic!("a courier stores nothing"),
        }
    }
    (packets, notices)
}

/// Why the node has refused its last packet, if it has. Takes its next action.
fn refusal_of(node: &mut WireNode<Courier>) -> Option<PacketError> {
    match node.poll(Time::ZERO)? {
        WireAction::Warn(NodeWarning::BadPacket { error, .. }) => Some(error),
        _ => None,
    }
}

fn refusal(node: &mut WireNode<Courier>, packet: &[u8]) -> Option<PacketError> {
    node.receive(ONE, packet, Time::ZERO);
    refusal_of(node)
}

fn packets_of(options: WireOptions, message: &[u8]) -> Vec<Vec<u8>> {
    let mut node = courier::<true>(options);
    node.request(message.into(), Time::ZERO);
    drain(&mut node).0
}

/// The messages that arrive in these packets.
fn received<'a>(
    node: &mut WireNode<Courier>,
    packets: impl IntoIterator<Item = &'a Vec<u8>>,
) -> Vec<Vec<u8>> {
    packets.into_iter().for_each(|packet| node.receive(ONE, packet, Time::ZERO));
    drain(node).1
}

/// Whether an empty message arrives. The answers of the receiver travel back.
fn sends_empty<const IS_NEW: bool>(one: &mut WireNode<Courier>, two: &mut WireNode<Courier<IS_NEW>>) -> bool {
    one.request(Vec::new(), Time::ZERO);
    drain(one).0.iter().for_each(|packet| two.receive(ONE, packet, Time::ZERO));
    let (answers, notices) = drain(two);
    answers.iter().for_each(|packet| one.receive(TWO, packet, Time::ZERO));
    assert_eq!(drain(one).0.len(), 0, "an answer causes no answer");
    !notices.is_empty()
}

#[test]
fn a_sender_follows_the_release_of_a_silent_peer() {
    let mut one = courier(options(ONE));
    let mut new = courier::<true>(options(TWO));
    assert_eq!([(); 2].map(|()| sends_empty(&mut one, &mut new)), [false, true]);
    let mut old = courier::<false>(options(TWO));
    assert_eq!([(); 3].map(|()| sends_empty(&mut one, &mut old)), [true, false, false]);
    assert_eq!([(); 2].map(|()| sends_empty(&mut one, &mut new)), [false, true]);
}

/// Sends a message to the node that a request names. Of the capabilities of services, release 0.1.1 has added bit 13.
struct Release<const LAST_BIT: u32>;

impl<const LAST_BIT: u32> Machine for Release<LAST_BIT> {
    type Config = ();
    type Message = u8;
    type Timer = Never;
    type Request = NodeId;
    type Cell = ();
    type Entry = ();
    type Notice = u8;

    const CAPABILITIES: Capabilities = Capabilities::bit(8).union(Capabilities::bit(LAST_BIT));

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request(to) => cx.send(to, 7),
            Input::Message { message, .. } => cx.notify(message),
            _ => {}
        }
    }
}

/// Lets `sender` send one message, and returns whether it arrives, or why the receiver has refused a packet.
fn arrives<const FROM: u32, const TO: u32>(
    sender: &mut WireNode<Release<FROM>>,
    receiver: &mut WireNode<Release<TO>>,
) -> Result<bool, PacketError> {
    sender.request(receiver.identity().node, Time::ZERO);
    while let Some(action) = sender.poll(Time::ZERO) {
        if let WireAction::Send { packet, .. } = action {
            receiver.receive(sender.identity().node, &packet, Time::ZERO);
        }
    }
    std::iter::from_fn(|| receiver.poll(Time::ZERO)).try_fold(false, |has_arrived, action| match action {
        WireAction::Warn(NodeWarning::BadPacket { error, .. }) => Err(error),
        action => Ok(has_arrived || matches!(action, WireAction::Notify(7))),
    })
}

#[test]
fn a_peer_from_before_0_1_1_is_refused_until_it_is_upgraded() {
    fn start<const LAST_BIT: u32>(me: NodeId) -> WireNode<Release<LAST_BIT>> {
        WireNode::recover_with(options(me), (), &Image::default(), |()| Ok(Release)).unwrap()
    }
    let mut one = start::<13>(ONE);
    let mut old = start::<12>(TWO);
    assert_eq!(arrives(&mut one, &mut old), Ok(true), "an unknown peer counts as supported");
    let error = arrives(&mut old, &mut one).unwrap_err();
    assert_eq!(error, PacketError::Outdated { from: TWO });
    assert!(error.to_string().contains("to 0.1.4 first"), "{error}");
    assert_eq!(arrives(&mut one, &mut old), Ok(false));

    // A node of the driver sends its messages without a greeting.
    let mut bare = Vec::new();
    frame::encode(Address { cluster: ClusterId(1), sender: TWO, receiver: ONE }, &7_u8, 64, &mut bare)
        .unwrap();
    one.receive(TWO, &bare, Time::ZERO);
    assert!(matches!(one.poll(Time::ZERO), Some(WireAction::Warn(NodeWarning::BadPacket { .. }))));

    let mut upgraded = start::<13>(TWO);
    assert_eq!(arrives(&mut upgraded, &mut one), Ok(true));
    assert_eq!(arrives(&mut one, &mut upgraded), Ok(true));
}

#[test]
fn a_packet_is_as_urgent_as_its_message() {
    for (message, expected) in [(b"!", true), (b"a", false)] {
        let mut node = courier::<true>(options(ONE));
        node.request(message.into(), Time::ZERO);
        let Some(WireAction::Send { is_urgent, .. }) = node.poll(Time::ZERO) else { panic!("no packet") };
        assert_eq!(is_urgent, expected);
    }
}

#[test]
fn an_origin_announcement_has_no_capabilities() {
    let address = Address { cluster: ClusterId(1), sender: ONE, receiver: TWO };
    let mut decoder = Decoder::new(Expected { cluster: ClusterId(1), receiver: TWO, max_body: 64 });
    decoder.push(&frame::origin_announcement(address, Origin::new(1, None)));
    assert_eq!(decoder.poll(|_| true).unwrap().unwrap().capabilities(), None);
    decoder.push(&frame::announcement(address, Capabilities::NONE));
    assert_eq!(decoder.poll(|_| true).unwrap().unwrap().capabilities(), Some(Capabilities::NONE));
}

#[test]
fn packets_of_the_wrong_nodes_are_refused() {
    let mut two = courier::<true>(options(TWO));
    let packet = packets_of(options(ONE), b"a").remove(0);
    let mut foreign = options(ONE);
    foreign.identity.cluster = ClusterId(9);
    let mut own = Vec::new();
    frame::encode(Address { cluster: ClusterId(1), sender: TWO, receiver: TWO }, &vec![1_u8], 64, &mut own)
        .unwrap();
    let greeting = frame::keep_alive(Address { cluster: ClusterId(1), sender: NodeId(3), receiver: TWO });
    let unknown = |found| Some(PacketError::Frame(FrameError::UnknownSender { found }));
    two.receive_certified(NodeId(3), ONE, &packet, Time::ZERO);
    assert_eq!(refusal_of(&mut two), unknown(ONE));
    assert_eq!(refusal(&mut two, &own), unknown(TWO));
    assert_eq!(refusal(&mut two, &[&greeting[..], &packet].concat()), unknown(ONE));
    let wrong_cluster = PacketError::Frame(FrameError::WrongCluster { found: ClusterId(9) });
    assert_eq!(refusal(&mut two, &packets_of(foreign, b"a")[0]), Some(wrong_cluster));
    assert_eq!(refusal(&mut two, &packet[..packet.len() - 1]), Some(PacketError::Truncated));
    assert_eq!(refusal(&mut two, &[]), Some(PacketError::Truncated));
    assert_eq!(drain(&mut two).1.len(), 0);
}

#[test]
fn fragments_arrive_in_any_order_and_twice() {
    let message = vec![7; 8000];
    let packets = packets_of(options(ONE), &message);
    assert!(packets.len() == 8 && packets.iter().all(|packet| packet.len() <= MTU));
    let mut two = courier(options(TWO));
    assert_eq!(received(&mut two, packets[1..].iter().rev().chain(&packets[1..])).len(), 0);
    assert_eq!(received(&mut two, &packets[..1]), [message]);
}

#[test]
fn fragments_from_before_a_restart_join_no_message() {
    // The same seed and time give both packets the same number, so only the checksum tells them apart.
    let [before, after] = [1, 2].map(|byte| packets_of(options(ONE), &[byte; 2000]));
    let mut two = courier(options(TWO));
    assert_eq!(received(&mut two, &before[..1]).len(), 0);
    assert_eq!(refusal(&mut two, &after[1]), Some(PacketError::Frame(FrameError::Checksum)));
    // With a new seed, the packets do not meet.
    let after = packets_of(seeded_options(ONE, 8), &[2; 2000]);
    assert_eq!(received(&mut two, [&before[0], &after[1], &after[0]]), [[2; 2000]]);
}

#[test]
fn incomplete_packets_and_peers_are_bounded() {
    let fragments = |node, seed| packets_of(seeded_options(node, seed), &[1; 2000]);
    let mut few_peers = options(TWO);
    few_peers.max_peers = 1;
    few_peers.max_incomplete = 16;
    let mut two = courier(few_peers);
    let packets: Vec<_> = (0..17).map(|seed| fragments(ONE, seed)).collect();
    received(&mut two, packets.iter().map(|packet| &packet[0]));
    assert_eq!(received(&mut two, [&packets[1][1]]).len(), 1);
    assert_eq!(received(&mut two, [&packets[0][1]]).len(), 0, "the oldest was dropped");
    assert_eq!(
        received(&mut two, [&fragments(NodeId(3), 0)[0], &packets[16][1]]).len(),
        0,
        "the peer was replaced"
    );
}

#[test]
fn a_new_peer_replaces_the_most_silent_one() {
    let mut two_peers = options(TWO);
    two_peers.max_peers = 2;
    let mut two = courier(two_peers);
    let [silent, lively, new] = [1, 3, 4].map(|id| packets_of(options(NodeId(id)), &[1; 2000]));
    for (time, fragments) in (0..).zip([&silent, &lively, &new]) {
        two.receive(ONE, &fragments[0], Time(time));
    }
    assert_eq!(received(&mut two, [&lively[1]]).len(), 1);
    assert_eq!(received(&mut two, [&silent[1]]).len(), 0);
}

#[test]
fn a_message_over_the_limit_is_reported_at_both_ends() {
    let mut one = courier::<true>(options(ONE));
    one.request(vec![1; 9000], Time::ZERO);
    let error = EncodeError::TooLong { limit: 8192 };
    let expected = NodeWarning::Unsendable { to: TWO, error };
    assert!(matches!(one.poll(Time::ZERO), Some(WireAction::Warn(found)) if found == expected));
    let mut generous = options(ONE);
    generous.max_fragmented_bytes = 10_000;
    let mut two = courier::<true>(options(TWO));
    let refusal = packets_of(generous, &[1; 9000]).iter().find_map(|it| refusal(&mut two, it));
    assert!(matches!(refusal, Some(PacketError::TooLong { .. })), "{refusal:?}");
}

#[test]
fn invalid_options_are_refused_by_name() {
    let field = |change: fn(&mut WireOptions)| {
        let mut options = options(ONE);
        change(&mut options);
        match WireNode::<Courier>::recover_with(options, (), &Image::default(), |()| Ok(Courier)) {
            Err(WireStartError::Limits(error)) => error.field,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(field(|options| options.max_packet_bytes = 100), "max_packet_bytes");
    assert_eq!(field(|options| options.max_fragmented_bytes = 1 << 20), "max_fragmented_bytes");
    assert_eq!(field(|options| options.max_peers = 0), "max_peers");
}

/// A frame from the first node to the second, written from the table in `wire::frame`.
fn frame_of(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap().to_le_bytes();
    let front = [&b"QRTE"[..], &[1, kind, 0, 0], &length].concat();
    let back = [&[1_u64, 1, 2].map(u64::to_le_bytes).concat()[..], body].concat();
    let checksum = crc32fast::hash(&[&front[..], &back].concat()).to_le_bytes();
    [&front[..], &checksum, &back].concat()
}

fn fragment_of(packet: u64, index: u8, count: u8, piece: &[u8]) -> Vec<u8> {
    frame_of(3, &[&packet.to_le_bytes()[..], &[index, count], piece].concat())
}

#[test]
fn packets_and_fragments_have_the_documented_layout() {
    let packet =
        [frame_of(2, &(1_u64 << 40).to_le_bytes()), frame_of(0, &[quorate::wire::VERSION, 1, 9])].concat();
    let fragments = [fragment_of(5, 0, 2, &packet[..30]), fragment_of(5, 1, 2, &packet[30..])];
    assert_eq!(packets_of(options(ONE), &[9]), [packet]);
    assert_eq!(received(&mut courier(options(TWO)), &fragments), [[9]]);
}

#[test]
fn an_invalid_or_nested_fragment_is_refused() {
    let nested = fragment_of(1, 0, 1, &fragment_of(2, 0, 2, &[]));
    for packet in [frame_of(3, &[0; 9]), fragment_of(1, 2, 2, &[]), nested] {
        assert_eq!(refusal(&mut courier(options(TWO)), &packet), Some(PacketError::Fragment));
    }
}

proptest! {
    #[test]
    fn a_node_works_after_any_frames_with_valid_checksums(
        frames in prop::collection::vec((0..5_u8, prop::collection::vec(0..3_u8, 0..40)), 0..40),
    ) {
        let mut two = courier(options(TWO));
        let mut stream = two.accept(None);
        for (kind, body) in frames {
            two.receive(ONE, &frame_of(kind, &body), Time::ZERO);
            let _ = two.receive_stream(&mut stream, &frame_of(kind, &body), Time::ZERO);
        }
        while two.poll(Time::ZERO).is_some() {}
        prop_assert_eq!(received(&mut two, &packets_of(options(ONE), &[1; 2000])), [[1; 2000]]);
    }

    #[test]
    fn a_message_of_any_length_fits_any_packet_size(length in 1..8000_usize, mtu in 110..3000_usize) {
        let sized = |node| WireOptions::with_seed(options(node).identity, mtu, 7);
        let message: Vec<u8> = (0..=250).cycle().take(length).collect();
        let packets = packets_of(sized(ONE), &message);
        prop_assert!(packets.iter().all(|packet| packet.len() <= mtu));
        prop_assert_eq!(received(&mut courier(sized(TWO)), &packets), [message]);
    }
}

#[test]
fn a_burst_whose_fragments_interleave_arrives() {
    let fragments = |seed| packets_of(seeded_options(ONE, seed), &[1; 2000]);
    let packets: Vec<_> = (0..100).map(fragments).collect();
    let interleaved = [0, 1].into_iter().flat_map(|at| packets.iter().map(move |packet| &packet[at]));
    assert_eq!(received(&mut courier(options(TWO)), interleaved).len(), 100);
}

#[test]
fn a_stream_gets_keep_alives_during_a_long_message() {
    let on_stream = |node| {
        let mut options = options(node);
        options.max_packet_bytes = 1 << 20;
        options
    };
    let packet = packets_of(on_stream(ONE), &[1; 100_000]).concat();
    let mut two = courier::<true>(on_stream(TWO));
    let mut stream = two.accept(None);
    for (second, piece) in (0..).zip(packet.chunks(20_000).take(4)) {
        let reply = two.receive_stream(&mut stream, piece, Time(second * 1_000_000_000));
        assert!(matches!(reply, StreamStep::Reply(_)), "silent in second {second}");
    }
}

#[test]
fn fragments_carry_no_packet_of_another_sender() {
    let mut other = Vec::new();
    let address = Address { cluster: ClusterId(1), sender: NodeId(3), receiver: TWO };
    frame::encode(address, &vec![1_u8], 64, &mut other).unwrap();
    let mut two = courier::<true>(options(TWO));
    let refusal = PacketError::Frame(FrameError::UnknownSender { found: NodeId(3) });
    two.receive_certified(ONE, ONE, &fragment_of(1, 0, 1, &other), Time::ZERO);
    assert_eq!(refusal_of(&mut two), Some(refusal));
    assert_eq!(drain(&mut two).1.len(), 0);
}

#[test]
fn a_message_expires_only_after_a_pause_between_its_fragments() {
    for (pause_seconds, messages) in [(19, 1), (20, 0)] {
        let mut node = courier::<true>(options(TWO));
        let mut now = Time::ZERO;
        let mut arrived = 0;
        for packet in packets_of(options(ONE), &[1; 5000]) {
            node.receive(ONE, &packet, now);
            now = now.after(std::time::Duration::from_secs(pause_seconds));
            while node.deadline().is_some_and(|deadline| deadline <= now) {
                arrived += usize::from(matches!(node.poll(now), Some(WireAction::Notify(_))));
            }
        }
        assert_eq!((arrived, node.deadline()), (messages, None));
    }
}

#[test]
fn bad_bytes_close_their_stream_and_cause_a_warning() {
    let mut node = courier::<true>(options(TWO));
    let mut stream = node.accept(None);
    assert_eq!(node.receive_stream(&mut stream, b"GET /", Time::ZERO), StreamStep::Close);
    assert_eq!(refusal_of(&mut node), Some(PacketError::Frame(FrameError::Magic)));
}

#[test]
fn a_flood_of_bad_packets_leaves_few_warnings() {
    let mut node = courier::<true>(options(TWO));
    (0..1000).for_each(|_| node.receive(ONE, b"GET /", Time::ZERO));
    assert_eq!(std::iter::from_fn(|| refusal_of(&mut node)).count(), 64);
}
