//! The past of a world, and the properties.

use std::collections::BTreeMap;

use quorate::clock::{Actor, CausalContext};
use quorate::crdt::sync::{Changes, Digest, Generation, Message, Notice, Request};
use quorate::crdt::{Crdt, Delta, DotStore};
use quorate::id::{NodeId, Permutation, Permute};
use quorate::ledger::Output;

use super::releases::in_older_form;
use super::spec::{CrdtSpec, Replica, last_epoch};
use super::{Op, Store};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::spec::{Event, Liveness, Observation, Property, Spec, ensure};
use quorate_check::world::{Action, ActionOf, World};

/// A state is a function of the events that the replica has: neither their order nor the way in which they came matters.
pub const STATE_OF_EVENTS: &str = "a state is what its events produce";
/// No dot is used twice, across crashes, lost disks and backups.
pub const DOTS_UNIQUE: &str = "no two changes have the same dot";
/// Checked where nothing is pruned, so that each replica still names all of its events.
const CAUSAL_ORDER: &str = "a replica has a change only with those that its author had";
/// An application that joins what it is told has the state of its node, once all is durable.
pub const APPLICATION_INFORMED: &str = "an application can follow the state";
/// Replicas converge, and then send nothing.
pub const CONVERGES: &str = "replicas become equal, and then silent";
/// The first and the last replica converge, although the tree between them is cut.
pub const DETOUR: &str = "connected replicas become equal";
/// The twin of a replica gets the same operations in the same causal order, and retains all tombstones and epochs.
pub const TWIN: &str = "readers see the same as in a twin that never collects";
/// Only a restored backup can lose changes, and never those of its present run.
pub const NOTHING_LOST: &str = "pruning loses no change";
/// Holds whatever is retired, restored and collected.
pub const DIGESTS_DECIDE: &str = "replicas with equal digests have equal states";
/// A replica that is behind repeats its request after each push. Only a timer may let the patch count as lost.
pub const SENT_ONCE: &str = "a repeated request does not cause a second patch";
/// With a bounded fan-out, a replica relies on the reports of others. Only a restored disk may have less than was reported.
pub const REPORTS_TRUE: &str = "a silent replica has no change that a member lacks";
/// Applications rely on answers and notices, and other replicas discard what a digest claims.
const PROMISES: &str = "a recovered node has what it promised";

/// All changes that were ever made, as a twin that never collects made them, and the copies that applications have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    changes: Vec<Delta<Store>>,
    /// For the events of each change, those that its author had before.
    causes: BTreeMap<CausalContext, CausalContext>,
    copies: BTreeMap<NodeId, Crdt<Store>>,
    /// The events of its own that a node had at each pruning.
    pruned: BTreeMap<(NodeId, Generation), CausalContext>,
    /// The latest digest that a node has received from a peer, if it has replied with a patch.
    patched: BTreeMap<(NodeId, NodeId), Digest>,
    was_retired: bool,
    was_restored: bool,
    /// Whether one of the two cases has happened in which a backup loses changes. Then replicas only have to converge.
    has_lost: bool,
}

impl Permute for History {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.changes.permute(by);
        self.changes.sort_unstable();
        self.causes.permute(by);
        self.copies.permute(by);
        self.pruned.permute(by);
        self.patched.permute(by);
    }
}

impl History {
    /// The state that these events produce.
    fn state_of(&self, events: &CausalContext) -> Crdt<Store> {
        let mut state: Crdt<Store> = Crdt::default();
        for change in self.changes.iter().filter(|change| events.is_superset(change.events())) {
            state.join(change);
        }
        state
    }

    /// The events of a replica, the pruned ones included.
    fn events(&self, digest: &Digest) -> CausalContext {
        let mut events = digest.seen.clone();
        let pruned =
            digest.generations.iter().filter_map(|(node, generation)| self.pruned.get(&(*node, *generation)));
        pruned.for_each(|pruned| events.union(pruned));
        events
    }

    /// Lets the twin of a replica with these events make a change.
    pub(super) fn change(
        &mut self,
        events: &CausalContext,
        actor: Actor,
        op: Op,
    ) -> Result<Delta<Store>, &'static str> {
        let mut replica = quorate::crdt::Replica::resumed(actor, events.last(actor));
        let change = self.state_of(events).apply(&mut replica, op).map_err(|_| DOTS_UNIQUE)?;
        let is_new = self.changes.iter().all(|other| other.events().intersection(change.events()).is_empty());
        ensure(is_new, DOTS_UNIQUE)?;
        self.changes.push(change.clone());
        self.changes.sort_unstable();
        Ok(change)
    }

    /// Follows a step in which a replica has pruned, or has merged the state of one that had.
    fn enter_generation(&mut self, seen: &Observation<'_, CrdtSpec>) -> Result<(), &'static str> {
        let (before, after) = (seen.before.digest(), seen.after.digest());
        let mut expected = self.events(&before);
        let mut known = before.generations.get(&seen.node);
        let message = received(seen);
        if let Some((_, Message::Exchange { digest, changes, .. })) = &message {
            let received = self.events(digest);
            let is_adopted = |(node, theirs)| {
                before.generations.get(node) < Some(theirs) && after.generations.get(node) >= Some(theirs)
            };
            // One step can join events of the node's earlier runs, and prune them.
            let is_joined = digest.generations == before.generations
                && changes.join_into(&mut seen.before.state().clone())
                && digest.seen.difference(&after.seen).runs().iter().all(|run| run.actor.node == seen.node);
            if is_joined || digest.generations.iter().any(is_adopted) {
                expected.union(&received);
                known = known.max(digest.generations.get(&seen.node));
            }
        }
        if let Some(own) = after.generations.get(&seen.node).filter(|own| Some(*own) > known) {
            let is_repeated =
                |(node, other): &(NodeId, Generation)| *node == seen.node && other.number() == own.number();
            self.has_lost |= self.was_restored && self.pruned.keys().any(is_repeated);
            let mut pruned = CausalContext::default();
            expected
                .runs()
                .iter()
                .filter(|run| run.actor.node == seen.node)
                .for_each(|run| pruned.insert_run(*run));
            self.pruned.insert((seen.node, *own), pruned);
        }
        let lost = expected.difference(&self.events(&after));
        self.has_lost |= !lost.is_empty();
        ensure(lost.is_empty() || self.was_restored && lost.last(seen.after.actor()) == 0, NOTHING_LOST)
    }

    fn equals_twin(&self, spec: &CrdtSpec, replica: &Replica) -> bool {
        let (real, twin) = (replica.state().view(), self.state_of(&self.events(&replica.digest())).view());
        if !self.was_retired && !self.was_restored {
            return real == twin;
        }
        // A returning replica's changes count as new towards what was collected: additions may survive, and resets meet sums.
        let resets = spec.ops.iter().flatten().any(|op| *op == Op::Reset);
        self.has_lost
            || real.registers == twin.registers
                && twin.set.iter().all(|element| real.set.contains(element))
                && (resets || real.counter == twin.counter)
    }
}

pub(super) fn all(spec: &CrdtSpec) -> Vec<Property<CrdtSpec>> {
    let mut all: Vec<Property<CrdtSpec>> = vec![
        Property::observed(APPLICATION_INFORMED),
        Property::observed(PROMISES),
        Property::observed(DOTS_UNIQUE).with_premise(|seen, _| is_change(seen)),
        Property::sometimes("a replica receives a change", |world| {
            let received = |replica: &Replica| {
                let own = replica.actor().node;
                replica.state().seen().runs().iter().any(|events| events.actor.node != own)
            };
            world.machines().any(received)
        }),
    ];
    if spec.collects() {
        all.extend([
            Property::observed(TWIN),
            Property::observed(NOTHING_LOST),
            Property::always(DIGESTS_DECIDE, digests_decide),
            Property::sometimes("every replica has fewer entries than its twin", all_have_collected),
        ]);
    } else {
        let has_causes = |_: &Observation<'_, CrdtSpec>, history: &History| !history.causes.is_empty();
        all.push(Property::observed(STATE_OF_EVENTS));
        all.push(Property::observed(CAUSAL_ORDER).with_premise(has_causes));
    }
    all.extend((spec.config.resend_after_intervals > 0).then(|| Property::observed(SENT_ONCE)));
    if spec.relays() && !spec.retires && spec.config.prune_after_epochs == usize::MAX {
        all.push(Property::always(REPORTS_TRUE, reports_are_true));
    }
    all
}

fn reports_are_true(world: &World<CrdtSpec>) -> bool {
    let have_all = |silent: &Replica| {
        world.machines().all(|other| other.state().seen().is_superset(silent.state().seen()))
    };
    world.history().was_restored || world.machines().filter(|replica| replica.is_in_sync()).all(have_all)
}

fn digests_decide(world: &World<CrdtSpec>) -> bool {
    let agree = |a: &Replica, b: &Replica| {
        a.state().seen() != b.state().seen() || a.state() == b.state() || a.digest() != b.digest()
    };
    world.machines().enumerate().all(|(at, a)| world.machines().take(at).all(|b| agree(a, b)))
}

fn all_have_collected(world: &World<CrdtSpec>) -> bool {
    let entries = |store: &Store| {
        let mut dots = Vec::new();
        store.dots(&mut dots);
        dots.len()
    };
    let twin = |replica: &Replica| world.history().state_of(&world.history().events(&replica.digest()));
    is_silent(world) && world.machines().all(|replica| entries(replica.state()) < entries(&twin(replica)))
}

/// The sender and the message of a step, with the whole digest.
fn received(seen: &Observation<'_, CrdtSpec>) -> Option<(NodeId, Message<Store>)> {
    let Event::Received { from, message } = seen.event else { return None };
    Some((from, in_older_form(message.clone())?))
}

const fn is_change(seen: &Observation<'_, CrdtSpec>) -> bool {
    matches!(seen.event, Event::Requested(Request::Change { .. }))
}

pub(super) fn observe(
    spec: &CrdtSpec,
    seen: &Observation<'_, CrdtSpec>,
    history: &mut History,
) -> Result<(), &'static str> {
    let state = seen.after.state();
    let (actor, has_changed) = (seen.after.actor(), state != seen.before.state());
    match seen.event {
        // These were lost with the record of their epoch. Nobody has received them, since that record comes first.
        Event::Recovered if actor.epoch > last_epoch(seen.node_after.disk()) => {
            history.changes.retain(|change| change.events().last(actor) == 0);
            history.causes.retain(|events, _| events.last(actor) == 0);
        }
        Event::WrongStart { .. } => history.was_restored = spec.collects() || spec.relays(),
        Event::Requested(Request::Retire { .. }) => history.was_retired = true,
        Event::Requested(Request::Change { op, .. }) if has_changed => {
            let known = history.events(&seen.before.digest());
            let change = history.change(&known, actor, *op)?;
            if !spec.collects() && !known.is_empty() {
                history.causes.insert(change.events().clone(), known);
            }
        }
        Event::Crashed | Event::Recovered => {}
        _ if spec.collects() && seen.before.digest().generations != seen.after.digest().generations => {
            history.enter_generation(seen)?;
        }
        _ => {}
    }
    check_claims(spec, seen)?;
    inform(seen, history)?;
    if spec.config.resend_after_intervals > 0 {
        count_patches(seen, history)?;
    }
    // An unchanged state was checked when it changed.
    if !has_changed && !matches!(seen.event, Event::Recovered) {
        Ok(())
    } else if spec.collects() {
        ensure(history.equals_twin(spec, seen.after), TWIN)
    } else {
        ensure(history.state_of(state.seen()) == *state, STATE_OF_EVENTS)?;
        let mut received = history.causes.iter().filter(|(events, _)| state.seen().is_superset(events));
        ensure(received.all(|(_, causes)| state.seen().is_superset(causes)), CAUSAL_ORDER)
    }
}

/// Recovers the node as if it crashed right after a digest or an answer has left it. So no state needs to remember them.
fn check_claims(spec: &CrdtSpec, seen: &Observation<'_, CrdtSpec>) -> Result<(), &'static str> {
    // Without pending records, each world compares the whole replica with its disk.
    if !seen.node_after.ledger.has_pending() {
        return Ok(());
    }
    let claims = seen.outputs.iter().filter_map(|output| match output {
        Output::Send { message, .. } => match in_older_form(message.clone())? {
            Message::Exchange { digest, .. } | Message::Holders { digest, .. } => Some(digest),
            _ => None,
        },
        Output::Notify(Notice::Changed { .. }) if matches!(seen.event, Event::Requested(_)) => {
            Some(seen.after.digest())
        }
        _ => None,
    });
    for claim in claims {
        let found = spec.recover(seen.node, seen.node_after.disk(), 0).map_err(|_| PROMISES)?.digest();
        let has_decisions = claim.decisions.iter().all(|(node, it)| found.decisions.get(node) >= Some(it));
        let has_prunings = claim.generations.iter().all(|(node, it)| found.generations.get(node) >= Some(it));
        // A later pruning forgets events.
        let has_events = found.generations != claim.generations || found.seen.is_superset(&claim.seen);
        ensure(has_decisions && has_prunings && has_events, PROMISES)?;
    }
    Ok(())
}

fn count_patches(seen: &Observation<'_, CrdtSpec>, history: &mut History) -> Result<(), &'static str> {
    let Some((from, Message::Exchange { ref digest, .. })) = received(seen) else {
        if !matches!(seen.event, Event::Requested(_) | Event::Flushed) {
            history.patched.retain(|(node, _), _| *node != seen.node);
        }
        return Ok(());
    };
    let is_repeated = history.patched.remove(&(seen.node, from)).as_ref() == Some(digest);
    let sends_patch = seen.outputs.iter().any(|output| {
        matches!(output, Output::Send { to, message: Message::Exchange { changes: Changes::Patch(_), .. } } if *to == from)
    });
    if sends_patch || is_repeated {
        history.patched.insert((seen.node, from), digest.clone());
    }
    ensure(!(sends_patch && is_repeated), SENT_ONCE)
}

/// Lets the application of a node join what it is told.
fn inform(seen: &Observation<'_, CrdtSpec>, history: &mut History) -> Result<(), &'static str> {
    let mut copy = history.copies.remove(&seen.node).unwrap_or_default();
    match seen.event {
        // The operator has lost the changes, not the node.
        Event::WrongStart { .. } => return Ok(()),
        Event::Recovered => {
            let has_shown = history.events(&seen.after.digest()).is_superset(copy.seen());
            return ensure(has_shown || history.has_lost, PROMISES);
        }
        _ => {}
    }
    for output in seen.outputs {
        match output {
            Output::Notify(Notice::Restored { state }) => copy = state.clone(),
            Output::Notify(Notice::Joined { changes }) => _ = changes.join_into(&mut copy),
            _ => {}
        }
    }
    let runs = !matches!(seen.event, Event::Crashed);
    let is_durable = runs && !seen.node_after.ledger.has_pending();
    let is_equal = copy == *seen.after.state();
    if !copy.seen().is_empty() {
        history.copies.insert(seen.node, copy);
    }
    ensure(!is_durable || is_equal, APPLICATION_INFORMED)
}

/// Whether all replicas have the same state, and know it.
pub(super) fn is_silent(world: &World<CrdtSpec>) -> bool {
    world.machines().all(Replica::is_in_sync) && are_equal(world)
}

fn ends_agree(world: &World<CrdtSpec>) -> bool {
    world.machines().next().map(Replica::state) == world.machines().last().map(Replica::state)
}

fn are_equal(world: &World<CrdtSpec>) -> bool {
    let mut states = world.machines().map(Replica::state);
    let first = states.next();
    states.all(|state| Some(state) == first)
}

impl Liveness<Self> for CrdtSpec {
    /// The sync timer expires, even if the bound on messages in flight withholds it again and again.
    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        match action {
            Action::Fire(..) | Action::Inbox(..) => Fairness::Strong,
            other => Fairness::default_for(other),
        }
    }

    fn leads_to(&self) -> Vec<LeadsTo<Self>> {
        let allowed_forever =
            |action: &ActionOf<Self>| !matches!(action, Action::Crash(..) | Action::Request(..));
        if self.cut_off.is_some() {
            return vec![LeadsTo {
                name: DETOUR,
                from: |world| !ends_agree(world),
                to: ends_agree,
                allowed_forever,
            }];
        }
        vec![LeadsTo { name: CONVERGES, from: |world| !is_silent(world), to: is_silent, allowed_forever }]
    }
}
