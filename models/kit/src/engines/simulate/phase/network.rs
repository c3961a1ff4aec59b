//! Message delivery and network partitions.

use super::super::erased::Sent;
use super::super::partition::{Cut, bit};
use super::{Phase, Scheduled};
use crate::network::Envelope;
use crate::world::{Action, Script, node_index};

/// A connection from one node to another.
#[derive(Clone, Copy)]
pub(super) struct Link {
    /// The arrival time of the last message on this link. Unless the run reorders messages, later ones cannot
    /// arrive before it.
    pub(super) last_arrival: u64,
    /// If bandwidth is limited, the time at which the link finishes transmitting the messages queued so far.
    pub(super) busy_until: u64,
    /// The serial number of the latest copy that was sent.
    pub(super) sent: u64,
    /// The serial number of the latest copy that has arrived. An ordered channel loses every earlier one.
    pub(super) delivered: u64,
}

/// Links that are cut for a while.
pub(super) struct ActivePartition {
    cut: Cut,
    until: u64,
    /// If the partition flaps, the time after which its links toggle between cut and working.
    flap_interval: Option<u64>,
}

impl Phase<'_> {
    /// Sends messages at `at`. Each may be lost, delayed or duplicated.
    pub(super) fn send(&mut self, sends: &[Sent], at: u64) -> Result<(), &'static str> {
        for flying in sends {
            if !self.rng.per_mille(self.faults.loss_per_mille) {
                self.schedule_delivery(flying.clone(), at);
            }
            if self.rng.per_mille(self.faults.duplicates_per_mille) {
                self.schedule_delivery(flying.clone(), at);
            }
        }
        for flying in sends {
            let under_way = self.copies.iter().any(|(other, _)| other == flying);
            if !under_way && self.world.is_in_flight(&flying.envelope) {
                self.apply(Action::Drop(flying.envelope.clone()))?;
            }
        }
        Ok(())
    }

    /// Schedules the delivery of one copy of a message that is sent at `at`.
    pub(super) fn schedule_delivery(&mut self, flying: Sent, at: u64) {
        let latency = self.faults.delay.draw(&mut self.rng);
        let (message, link) = (&flying.envelope.message, self.link_index(&flying));
        let mut serial = 0;
        let mut due = at.saturating_add(latency);
        if let Some(link) = self.links.get_mut(link) {
            link.sent += 1;
            serial = link.sent;
            if self.faults.byte_time > 0 {
                let takes = self.faults.byte_time.saturating_mul(self.rules.message_bytes(message));
                link.busy_until = link.busy_until.max(at).saturating_add(takes);
                due = link.busy_until.saturating_add(latency);
            }
            if !self.faults.reorders || self.rules.has_ordered_channels() {
                due = due.max(link.last_arrival);
                link.last_arrival = due;
            }
        }
        match self.copies.iter_mut().find(|(other, _)| *other == flying) {
            Some((_, count)) => *count += 1,
            None => self.copies.push((flying.clone(), 1)),
        }
        self.queue.push(due, Scheduled::Message(flying, serial));
    }

    /// Urgent messages have a link of their own, unless channels are ordered.
    fn link_index(&self, flying: &Sent) -> usize {
        let Envelope { from, to, .. } = flying.envelope;
        let pair = node_index(from) * self.hosts.len() + node_index(to);
        pair * 2 + usize::from(flying.is_urgent && !self.rules.has_ordered_channels())
    }

    /// Whether a later message has arrived on the ordered channel of this copy, which a pause or a partition has held up.
    fn is_overtaken(&mut self, flying: &Sent, serial: u64) -> bool {
        let index = self.link_index(flying);
        let Some(link) = self.links.get_mut(index).filter(|_| self.rules.has_ordered_channels()) else {
            return false;
        };
        let is_overtaken = serial <= link.delivered;
        link.delivered = link.delivered.max(serial);
        is_overtaken
    }

    pub(super) fn deliver(&mut self, flying: Sent, serial: u64) -> Result<(), &'static str> {
        let envelope = &flying.envelope;
        let (from, to) = (node_index(envelope.from), node_index(envelope.to));
        let Some(host) = self.hosts.get(to) else { return Ok(()) };
        let down = host.is_down(self.now);
        let aside = self.blocked_until(from, to).filter(|until| *until > self.now);
        let parted = aside.is_some() || self.cut.get(from).is_some_and(|cut| cut & bit(to) != 0);
        let holds = self.faults.partitions.as_ref().is_some_and(|partitions| partitions.delays_messages);
        if let Some(until) = host.stopped_until(self.now).filter(|_| !down && !parted) {
            self.queue.push(until, Scheduled::Message(flying, serial));
            return Ok(());
        }
        if parted && holds && !down {
            let until = self.partition.as_ref().map_or(self.now, |parted| parted.until);
            let until = until.max(aside.unwrap_or(0));
            self.queue.push(until.max(self.now.saturating_add(1)), Scheduled::Message(flying, serial));
            return Ok(());
        }
        let Some(at) = self.copies.iter().position(|(other, _)| *other == flying) else {
            return Ok(());
        };
        let (envelope, to) = (envelope.clone(), envelope.to);
        let more = match self.copies.get_mut(at) {
            Some((_, count)) if *count > 1 => {
                *count -= 1;
                true
            }
            _ => {
                self.copies.swap_remove(at);
                false
            }
        };
        match (down || parted || self.is_overtaken(&flying, serial), more) {
            (true, true) => Ok(()),
            (true, false) => self.apply(Action::Drop(envelope)),
            (false, true) => self.apply_to_node(to, Action::Duplicate(envelope, Script::new())),
            (false, false) => self.apply_to_node(to, Action::Deliver(envelope, Script::new())),
        }
    }

    /// Until when a targeted fault blocks this link, by cutting the sender's outgoing or the receiver's
    /// incoming messages. General partitions are in `self.cut` instead.
    fn blocked_until(&self, from: usize, to: usize) -> Option<u64> {
        let (from, to) = (self.hosts.get(from)?, self.hosts.get(to)?);
        Some(from.outgoing_cut_until.max(to.incoming_cut_until))
    }

    pub(super) fn start_partition(&mut self) {
        let Some(partitions) = &self.faults.partitions else { return };
        let sought = self.target_by_chance().map(node_index);
        let rng = &mut self.rng;
        if let Some(shape) = rng.pick(&partitions.shapes) {
            let lasts = partitions.episodes.draw_duration(rng);
            let flaps = rng.per_mille(partitions.flapping_per_mille);
            let flap_interval = flaps.then(|| rng.log_uniform((lasts / 20).max(1), (lasts / 2).max(1)));
            let until = self.now.saturating_add(lasts);
            let cut = shape.cut(self.hosts.len(), sought, rng);
            self.cut.clone_from(&cut);
            self.partition = Some(ActivePartition { cut, until, flap_interval });
            self.record.tally.partitions += 1;
            self.queue.push(until, Scheduled::EndPartition);
            if let Some(every) = flap_interval {
                self.queue.push(self.now.saturating_add(every), Scheduled::Flap);
            }
        }
    }

    pub(super) fn flap(&mut self) {
        let Some(ActivePartition { cut, flap_interval: Some(every), .. }) = &self.partition else { return };
        let stands = self.cut.iter().all(|cut| *cut == 0);
        self.cut = if stands { cut.clone() } else { vec![0; cut.len()] };
        self.queue.push(self.now.saturating_add(*every), Scheduled::Flap);
    }

    pub(super) fn end_partition(&mut self) {
        self.partition = None;
        self.cut.fill(0);
        if let Some(partitions) = &self.faults.partitions {
            let next = partitions.episodes.draw_interval(&mut self.rng);
            self.queue.push(self.now.saturating_add(next), Scheduled::StartPartition);
        }
    }
}
