//! A proxy between the processes that loses, duplicates and delays calls, and loses replies.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use example_support::Random;

use crate::node::peer_port;
use crate::shop::Role;

/// The longest delay of a call.
const DELAY_MS_MAX: u64 = 900;

/// A running network, and the faults that it has injected. It ends with the process of the test.
#[derive(Debug, Default)]
pub(crate) struct Network {
    is_reliable: AtomicBool,
    lost: AtomicU64,
    duplicated: AtomicU64,
    delayed: AtomicU64,
}

impl Network {
    /// Accepts calls on the peer ports after `through`, and forwards them to those after `base`.
    pub(crate) fn start(through: u16, base: u16, seed: u64) -> Arc<Self> {
        let network = Arc::new(Self::default());
        for role in Role::SERVICES {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, peer_port(through, role)));
            let (listener, to, network) =
                (listener.expect("the port is free"), peer_port(base, role), network.clone());
            thread::spawn(move || {
                for (number, caller) in (0..).zip(listener.incoming().flatten()) {
                    let (network, random) =
                        (network.clone(), Random::new(seed ^ (u64::from(to) << 40) ^ number));
                    thread::spawn(move || network.forward(&caller, to, random));
                }
            });
        }
        network
    }

    /// Stops all faults. Calls that are delayed already still arrive late.
    pub(crate) fn stop_faults(&self) {
        self.is_reliable.store(true, Relaxed);
    }

    fn forward(&self, mut caller: &TcpStream, to: u16, mut random: Random) -> io::Result<()> {
        let call = read_line(caller)?;
        let send = || {
            let mut service = TcpStream::connect((Ipv4Addr::LOCALHOST, to))?;
            service.write_all(call.as_bytes())?;
            read_line(&service)
        };
        let delay = Duration::from_millis(random.below(DELAY_MS_MAX));
        let (counter, outcome) = match random.below(100) {
            fate if fate >= 28 || self.is_reliable.load(Relaxed) => {
                return caller.write_all(send()?.as_bytes());
            }
            0..4 => (&self.lost, Ok(())),
            4..8 => (&self.lost, send().map(drop)),
            8..20 => {
                thread::sleep(delay);
                (&self.delayed, caller.write_all(send()?.as_bytes()))
            }
            _ => {
                let _ = send().and_then(|reply| caller.write_all(reply.as_bytes()));
                thread::sleep(delay);
                (&self.duplicated, send().map(drop))
            }
        };
        counter.fetch_add(1, Relaxed);
        outcome
    }
}

fn read_line(stream: &TcpStream) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).map(|_| line)
}
