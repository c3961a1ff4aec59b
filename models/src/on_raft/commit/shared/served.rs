//! A resource on a node of its own: the real participant with its dispatcher, on a disk that completes writes
//! instantly.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate::commit::{Message, Participant};
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::internal::commit::{Action, Catalog, Dispatcher, Host, Owner, Request, Slot, discard_finished};
use quorate::internal::commit_on_raft::{HostedConfig, Packed};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::time::Time;

use super::group::{DiskOf, NODES, RESOURCES};
use crate::support::encoded::{Encoded, convert};

pub(super) const SERVED: NodeId = NodeId(11);
const OWNER: Owner = Owner { store: 77, slot: Slot::MAIN, is_shared: false };

pub(super) type ServedHost = Host<Packed, Participant<Packed>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Served {
    host: ServedHost,
    pub(super) dispatcher: Dispatcher<Packed>,
    disk: DiskOf<ServedHost>,
}

/// The messages that leave the node, and the actions for its database and its operator.
#[derive(Default)]
pub(super) struct Outputs {
    pub(super) messages: Vec<(NodeId, Message<Packed>)>,
    pub(super) actions: Vec<Action<Packed>>,
}

impl Served {
    /// Recovers from the disk of `crashed`. It first discards finished work, as a start with another type of work does.
    pub(super) fn recover(config: &HostedConfig, crashed: Option<&Self>) -> Self {
        let mut disk = crashed.map_or_else(Image::default, |crashed| crashed.disk.clone());
        let records = discard_finished(&Encoded(&disk), &[Slot::MAIN]).expect("the disk is readable");
        for record in records.iter().flatten() {
            disk.apply(convert(record)).expect("each record fits the disk");
        }
        let catalog = Catalog::load(&disk, OWNER.store).expect("the catalog loads");
        let mut host =
            Host::recover(SERVED, &Arc::new(config.config.clone()), catalog, [].into_iter(), &disk)
                .expect("a served resource recovers");
        host.set_replicas(NODES.map(|node| (node, config.coordinator)).into());
        let resources = [(RESOURCES[1].into(), OWNER)];
        let dispatcher = Dispatcher::new(&host, resources, Arc::new(config.roster.clone()), config.limits);
        Self { host, dispatcher, disk }
    }

    /// Passes requests and notices between the host and the dispatcher, as the driver does, until neither has any.
    pub(super) fn settle(
        &mut self,
        input: Option<InputOf<ServedHost>>,
        actions: Vec<Action<Packed>>,
    ) -> Outputs {
        let mut outputs = Outputs::default();
        let mut actions = VecDeque::from(actions);
        let mut cx = Recorder::new(Time::ZERO, &[]);
        if let Some(input) = input {
            self.host.step(input, &mut cx);
        }
        loop {
            let mut further = Vec::new();
            match actions.pop_front() {
                Some(Action::Submit(slot, request)) => {
                    self.host.step(Input::Request(Request::Participant(slot, request)), &mut cx);
                }
                Some(Action::Request(request)) => self.host.step(Input::Request(request), &mut cx),
                Some(Action::Reported(step)) => self.dispatcher.reported(step, &mut further),
                Some(action) => outputs.actions.push(action),
                None if cx.effects.is_empty() => return outputs,
                None => match cx.effects.remove(0) {
                    Effect::Persist(record) => self.disk.apply(record).expect("each record fits the disk"),
                    Effect::Send { to, message, .. } => outputs.messages.push((to, message)),
                    Effect::Notify { notice, .. } => {
                        self.dispatcher.on_notice(notice, Time::ZERO, &mut further);
                    }
                    _ => {}
                },
            }
            actions.extend(further);
        }
    }
}
