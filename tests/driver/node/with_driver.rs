//! A wire node and a node of the driver are peers over TCP.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use quorate::driver::{self, MemoryStore, Options};
use quorate::durable::Image;
use quorate::node::{StreamStep, WireAction, WireNode, WireOptions};
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Time;

use crate::fixture::{ONE, TWO, options, send};

#[test]
fn a_wire_node_and_the_driver_exchange_messages() {
    let [own, theirs] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let their_address = theirs.local_addr().unwrap();
    let mut their_options = Options::new(options(TWO).identity);
    their_options.listener = Some(theirs);
    their_options.peers.insert(ONE, own.local_addr().unwrap());
    let (handle, notices) = driver::start::<Probe, _>(their_options, (), 0, MemoryStore::new()).unwrap();
    let on_streams = WireOptions::new(options(ONE).identity, 8 << 20);
    let mut node = WireNode::<Probe>::recover(on_streams, (), &Image::default(), 0).unwrap();
    own.set_nonblocking(true).unwrap();

    let began = Instant::now();
    let mut connections = Vec::new();
    let mut has_arrived = [false; 2];
    while has_arrived != [true; 2] {
        assert!(began.elapsed() < Duration::from_secs(60), "{has_arrived:?}");
        let now = Time::ZERO.after(began.elapsed());
        handle.request(send(ONE, 2)).unwrap();
        node.request(send(TWO, 4), now);
        // The driver sends nothing before it has read the reply on its connection.
        connections.extend(own.accept().map(|(socket, _)| (socket, node.accept(None))));
        for (socket, stream) in &mut connections {
            socket.set_nonblocking(true).unwrap();
            let mut buffer = [0; 4096];
            let length = socket.read(&mut buffer).unwrap_or(0);
            match node.receive_stream(stream, &buffer[..length], now) {
                StreamStep::Reply(reply) => drop(socket.write_all(&reply)),
                step => assert_eq!(step, StreamStep::Continue),
            }
        }
        let mut outbound = TcpStream::connect(their_address).unwrap();
        while let Some(action) = node.poll(now) {
            match action {
                WireAction::Send { packet, .. } => drop(outbound.write_all(&packet)),
                WireAction::Notify(notice) => has_arrived[0] |= notice == Observation::Received(TWO, 2),
                _ => panic!("an unexpected action"),
            }
        }
        while let Some(notice) = notices.recv_timeout(Duration::from_millis(20)).unwrap() {
            has_arrived[1] |= notice == Observation::Received(ONE, 4);
        }
    }
    handle.shutdown();
    handle.join().unwrap();
}
