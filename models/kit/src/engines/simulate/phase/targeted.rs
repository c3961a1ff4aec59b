//! Targeted fault injection: applies faults to the current fault target, such as the leader.

use quorate::id::NodeId;

use super::super::targeted::Fault;
use super::Phase;
use crate::world::{Action, node_index};

impl Phase<'_> {
    /// Updates the fault target, and injects a targeted fault if one is due.
    pub(super) fn inject_targeted_fault(&mut self) -> Result<(), &'static str> {
        let (faults, prominent) = (self.faults, self.rules.fault_target(&self.world));
        if self.target_tracker.update_target(faults.targeted.as_ref(), prominent) {
            self.record.tally.target_changes += 1;
        }
        match (self.target_tracker.next_fault(faults.targeted.as_ref()), &faults.targeted) {
            (Some((id, fault, lasts)), Some(targeted)) => {
                self.inject_fault(id, fault, lasts, targeted.loses_pending_writes)
            }
            _ => Ok(()),
        }
    }

    /// Randomly decides whether to aim an ordinary fault at the current fault target (usually the leader),
    /// and if so returns that node.
    pub(super) fn target_by_chance(&mut self) -> Option<NodeId> {
        self.target_tracker.target_by_chance(self.faults.targeted.as_ref()?.bias_per_mille)
    }

    fn inject_fault(
        &mut self,
        id: NodeId,
        fault: Fault,
        lasts: u64,
        tears: bool,
    ) -> Result<(), &'static str> {
        let until = self.now.saturating_add(lasts);
        self.record.tally.targeted_faults += 1;
        let rotates = self.faults.targeted.as_ref().is_some_and(|targeted| targeted.rotates);
        if let Some(before) =
            self.target_tracker.last_target.replace(id).filter(|before| rotates && *before != id)
        {
            self.end_outage(before);
        }
        let Some(host) = self.hosts.get_mut(node_index(id)).filter(|host| !host.is_lost()) else {
            return Ok(());
        };
        match fault {
            Fault::Crash => self.crash(id, lasts, tears)?,
            Fault::CrashAndLoseMessages => {
                self.lose_sent_messages(id)?;
                self.crash(id, lasts, tears)?;
            }
            Fault::Pause => self.pause_node(id, lasts),
            Fault::CutOutgoing => host.outgoing_cut_until = host.outgoing_cut_until.max(until),
            Fault::CutIncoming => host.incoming_cut_until = host.incoming_cut_until.max(until),
            Fault::CutBoth => {
                host.outgoing_cut_until = host.outgoing_cut_until.max(until);
                host.incoming_cut_until = host.incoming_cut_until.max(until);
            }
        }
        Ok(())
    }

    /// Ends a node's outage now: it runs again, and its links work.
    fn end_outage(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(node_index(id)).filter(|host| !host.is_lost()) else { return };
        host.outgoing_cut_until = self.now;
        host.incoming_cut_until = self.now;
        if host.stopped_until(self.now).is_some() {
            host.restart();
            self.begin_node(id);
        }
    }

    /// Drops all messages in flight that a node sent.
    fn lose_sent_messages(&mut self, id: NodeId) -> Result<(), &'static str> {
        let lost: Vec<_> = self.copies.extract_if(.., |(flying, _)| flying.envelope.from == id).collect();
        lost.into_iter().try_for_each(|(flying, _)| self.apply(Action::Drop(flying.envelope)))
    }
}
