//! Two real nodes under drawn delays, losses and crashes.

use std::collections::BTreeSet;

use quorate::durable::Image;
use quorate::node::{StoreJob, TypedAction, TypedNode, WriteJob};
use quorate::time::Time;
use quorate_check::network::Envelope;
use quorate_check::prelude::*;
use quorate_check::simulate::{Rng, to_usize};

use super::machine::{Judge, Numbered, Table, Tabled};
use super::{CRASHES, REQUESTS, Rest};

const EVENTS: usize = 80;

/// The states at which one run has rested.
pub(super) fn run(table: Table, loses: bool, seed: u64) -> Vec<Rest> {
    let rng = &mut Rng::new(seed, "run");
    let mut hosts = [0, 1].map(|me| Host::start(table, NodeId(me), Image::default(), rng));
    let mut network = Network::default();
    let mut requests = 0..REQUESTS;
    let mut crashes = 0;
    let mut rests = Vec::new();
    for _ in 0..EVENTS {
        let host = &mut hosts[to_usize(rng.below(2))];
        match rng.below(16) {
            0..3 if requests.next().is_some() => host.node.request((), host.now),
            3 | 4 => host.finish_write(),
            5 => host.now.0 += 1,
            6 if loses => _ = network.take(host.me, rng),
            7 | 8 => {
                if let Some(Envelope { from, message, .. }) = network.take(host.me, rng) {
                    host.node.receive(from, None, message, host.now);
                }
            }
            9 if crashes < CRASHES && host.prepare_crash(table.judge, &mut network, rng) => {
                crashes += 1;
                let restarted = Host::start(table, host.me, host.disk.clone(), rng);
                *host = Host { notices: host.notices.clone(), ..restarted };
            }
            10 | 11 => host.drain(&mut network),
            _ => host.poll(&mut network),
        }
        if network.has_repetition {
            break;
        }
        if hosts.iter().all(|host| !host.has_work() && host.batch.is_none()) {
            let nodes = hosts
                .iter()
                .map(|host| (host.node.machine().clone(), host.disk.clone(), host.notices.clone()));
            rests.push(Rest { nodes: nodes.collect(), in_flight: network.in_flight.clone() });
        }
    }
    rests.dedup();
    rests
}

#[derive(Default)]
struct Network {
    in_flight: BTreeSet<Envelope<Numbered>>,
    sent: BTreeSet<Envelope<Numbered>>,
    /// Whether a restarted machine has used a number again. A world merges equal messages, so the run ends there.
    has_repetition: bool,
}

impl Network {
    fn take(&mut self, to: NodeId, rng: &mut Rng) -> Option<Envelope<Numbered>> {
        let arriving: Vec<_> = self.in_flight.iter().filter(|it| it.to == to).cloned().collect();
        self.in_flight.take(rng.pick(&arriving)?)
    }
}

struct Host {
    me: NodeId,
    node: TypedNode<Tabled>,
    now: Time,
    disk: Image<u8, u8>,
    batch: Option<WriteJob<u8, u8>>,
    notices: Vec<u8>,
}

impl Host {
    fn start(table: Table, me: NodeId, disk: Image<u8, u8>, rng: &mut Rng) -> Self {
        let node = TypedNode::new(me, Tabled::recover(table, me, &disk), rng.below(u64::MAX));
        let node = node.with_batch_records(to_usize(rng.between(1, 3)));
        // The clock is past zero, so that no timer has the deadline of ready work.
        Self { me, node, now: Time(1), disk, batch: None, notices: Vec::new() }
    }

    fn has_work(&self) -> bool {
        self.node.deadline() == Some(Time::ZERO)
    }

    fn poll(&mut self, network: &mut Network) {
        match self.node.poll(self.now) {
            Some(TypedAction::Send { to, message, .. }) => {
                let envelope = Envelope { from: self.me, to, message };
                network.has_repetition |= !network.sent.insert(envelope.clone());
                network.in_flight.insert(envelope);
            }
            Some(TypedAction::Store(StoreJob::Write(job))) => self.batch = Some(job),
            Some(TypedAction::Notify(notice)) => self.notices.push(notice),
            Some(TypedAction::Store(_) | TypedAction::Warn(_)) => panic!("no table asks for this"),
            None => {}
        }
    }

    fn drain(&mut self, network: &mut Network) {
        while self.has_work() {
            self.poll(network);
        }
    }

    fn persist(&mut self, records: impl IntoIterator<Item = Record<u8, u8>>) {
        records.into_iter().for_each(|record| self.disk.apply(record).unwrap());
    }

    fn finish_write(&mut self) {
        let Some(job) = self.batch.take() else { return };
        self.node.done(StoreJob::Write(job).run(&mut self.disk).unwrap(), self.now);
    }

    /// Runs up to a drawn moment of a write. Returns whether the `judge` claims to show a crash there.
    fn prepare_crash(&mut self, judge: Judge, network: &mut Network, rng: &mut Rng) -> bool {
        // No search cuts the outputs that waited for no record.
        self.drain(network);
        let Some(batch) = self.batch.as_ref().map(|job| job.records().to_vec()) else { return true };
        let kept = to_usize(rng.below(3));
        match judge {
            Judge::Actor => self.persist(batch.into_iter().take(kept)),
            Judge::World if batch.len() == 1 && rng.per_mille(600) => {
                let steps = self.node.machine().steps;
                self.finish_write();
                (0..kept).for_each(|_| self.poll(network));
                // A further step may have added outputs that waited for no record.
                return self.node.machine().steps == steps;
            }
            // In a world, the outputs behind one record leave before the next record is durable.
            Judge::World => self.persist(batch[0].split().take(kept)),
        }
        true
    }
}
