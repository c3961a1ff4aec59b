//! The properties of anti-entropy, and the ghost state that they need.
//!
//! The main oracle is the *twin*: an imaginary replica that gets the same operations as a real one, but never
//! collects tombstones or prunes epochs. We rebuild it on demand from the deltas in `History`.

use std::collections::BTreeMap;

use quorate::clock::{Actor, CausalContext};
use quorate::crdt::sync::{Changes, Digest, Notice, Request};
use quorate::crdt::{Crdt, Delta, DotStore};
use quorate::id::{NodeId, Permutation, Permute};
use quorate::internal::hidden::sync::{Generation, Message};
use quorate::ledger::Output;

use super::releases::{in_older_form, transcode};
use super::spec::{CrdtSpec, Replica, last_epoch};
use super::{Op, Store};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::spec::{Event, Observation, Property, Spec, ensure};
use quorate_check::world::{Action, ActionOf, World};

/// A replica's state equals the join of the changes whose events it has. Neither their order nor their route
/// (delta, patch or recovery) matters.
pub const STATE_OF_EVENTS: &str = "a state is what its events produce";
/// No dot is used twice, across crashes, lost disks and backups.
pub const DOTS_UNIQUE: &str = "no two changes have the same dot";
/// Causal delivery: if a replica has a change, it also has every change that the author had at that time.
/// Checked only in worlds without garbage collection, where each replica still lists all of its events.
const CAUSAL_ORDER: &str = "a replica has a change only with those that its author had";
/// An application that joins the changes from its node's notices has the same state as the node, whenever no
/// write is pending.
pub const APPLICATION_INFORMED: &str = "an application can follow the state";
/// Liveness: all replicas eventually have the same state, and know it, so they stop sending.
pub const CONVERGES: &str = "replicas become equal, and then silent";
/// Liveness: the first and the last replica converge, although the node between them in the relay tree is
/// unreachable.
pub const DETOUR: &str = "connected replicas become equal";
/// Garbage collection is invisible: readers see the same as in a replica that got the same operations in the
/// same causal order, but kept all tombstones and epochs. After a retirement or a restore, `equals_twin`
/// allows the documented exceptions.
pub const TWIN: &str = "readers see the same as in a twin that never collects";
/// Pruning, or adopting another node's pruning, drops no change. The exception is a world in which a node was
/// restored from a backup, and even there a replica keeps the changes of its current epoch.
pub const NOTHING_LOST: &str = "pruning loses no change";
/// Two replicas with equal digests have equal states, even after retirements, restores and collections.
/// Otherwise they would stop syncing while they differ.
pub const DIGESTS_DECIDE: &str = "replicas with equal digests have equal states";
/// Flow control: a replica that is behind repeats its request after each push, but gets the patch only once.
/// It may be sent again only after the sync timer has declared it lost.
pub const SENT_ONCE: &str = "a repeated request does not cause a second patch";
/// In a relay tree, a replica stops syncing on the strength of other nodes' reports. When it does, every
/// member really has all its changes, unless a disk was restored from a backup.
pub const REPORTS_TRUE: &str = "a silent replica has no change that a member lacks";
/// After a crash, a node still has every change that it acknowledged, notified or listed in a digest.
/// Applications rely on the first two, and other replicas collect garbage on the strength of the digest.
const PROMISES: &str = "a recovered node has what it promised";

/// The ghost state: every change that was ever made, as a replica without garbage collection would have made
/// it, and each application's copy of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    changes: Vec<Delta<Store>>,
    /// Maps the events of each change to the events that its author had when it made the change.
    causes: BTreeMap<CausalContext, CausalContext>,
    copies: BTreeMap<NodeId, Crdt<Store>>,
    /// For each pruning, the pruning node's own events at that time. With these we can restore the events
    /// that a digest no longer lists.
    pruned: BTreeMap<(NodeId, Generation), CausalContext>,
    /// For a node and a peer, the digest from the peer's last request, if the node has answered that request
    /// with a patch.
    patched: BTreeMap<(NodeId, NodeId), Digest>,
    was_retired: bool,
    was_restored: bool,
    /// Whether a restore from a backup has led to one of the documented losses: a pruning dropped events, or
    /// reused a generation number. From then on, replicas only have to converge.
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

    /// All events of the replica with this digest, including the ones that were pruned from it.
    fn events(&self, digest: &Digest) -> CausalContext {
        let mut events = digest.seen.clone();
        let pruned =
            digest.generations.iter().filter_map(|(node, generation)| self.pruned.get(&(*node, *generation)));
        pruned.for_each(|pruned| events.union(pruned));
        events
    }

    /// Applies `op` to the twin of a replica that has `events`, and records the delta. Fails if the change
    /// reuses a dot.
    pub(super) fn change(
        &mut self,
        events: &CausalContext,
        actor: Actor,
        op: Op,
    ) -> Result<Delta<Store>, &'static str> {
        let seq = events.last(actor);
        let mut state = self.state_of(events);
        // The twin makes no collections and no prunings, so it may lack the actor's previous event, and would
        // take the replica for that of another state. Give it that event, without any entry.
        if state.seen().last(actor) < seq {
            let previous = CausalContext::from_iter([quorate::clock::Dot { actor, seq }]);
            let empty = (Store::default(), previous, CausalContext::default());
            state.join(&transcode(&empty).ok_or(DOTS_UNIQUE)?);
        }
        let mut replica = quorate::crdt::Replica::resumed(actor, seq);
        let change = state.apply(&mut replica, op).map_err(|_| DOTS_UNIQUE)?;
        let is_new = self.changes.iter().all(|other| other.events().intersection(change.events()).is_empty());
        ensure(is_new, DOTS_UNIQUE)?;
        self.changes.push(change.clone());
        self.changes.sort_unstable();
        Ok(change)
    }

    /// Checks a step in which a replica has pruned, or has adopted another node's pruning. Records a new
    /// pruning in `pruned`, and checks that no event was lost.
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
            // A node can receive events of its own earlier epochs and prune them in the same step. They are
            // then missing from its digest although it did join them, so detect that case by replaying the
            // join.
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
        // A retired or restored replica may bring changes that the collection did not wait for. So two
        // differences from the twin are allowed: an addition may survive a removal whose tombstone is gone,
        // and a counter reset may cancel all or none of a sum.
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
    all.extend((spec.config.resend_after_intervals() > 0).then(|| Property::observed(SENT_ONCE)));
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

/// If this step received a message, returns the sender and the message, with a short digest expanded to the
/// whole one.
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
        // The crash lost the record of the last epoch, so the node now reuses that epoch. Forget the changes
        // made in it. No other node has seen them, because a change is sent only after that record is
        // durable.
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
    if spec.config.resend_after_intervals() > 0 {
        count_patches(seen, history)?;
    }
    // If the state has not changed, we have already checked it in an earlier step.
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

/// Checks `PROMISES` for each digest and acknowledgement that leaves the node in this step: recovers a copy
/// from the disk as it is now, which must have everything that was claimed. Checking immediately saves us
/// from storing the claims in the ghost state.
fn check_claims(spec: &CrdtSpec, seen: &Observation<'_, CrdtSpec>) -> Result<(), &'static str> {
    // If no write is pending, the checker already compares the whole replica with its disk.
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
        // If the disk has a later pruning than the claim, it may rightly have forgotten some of the claimed
        // events.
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

/// Plays the application: joins the changes from the node's notices into its own copy, and checks that the
/// copy matches the node.
fn inform(seen: &Observation<'_, CrdtSpec>, history: &mut History) -> Result<(), &'static str> {
    let mut copy = history.copies.remove(&seen.node).unwrap_or_default();
    match seen.event {
        // The node was started from an empty disk or a backup. The missing changes are the operator's doing
        // and break no promise, so just drop the copy.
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

/// Timers and messages that a node sends to itself are strongly fair. The bound on messages in flight can
/// disable the sync timer again and again, and under weak fairness it might then never fire.
pub(super) fn fairness(action: &ActionOf<CrdtSpec>) -> Fairness {
    match action {
        Action::Fire(..) | Action::Inbox(..) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

pub(super) fn liveness_properties(spec: &CrdtSpec) -> Vec<LeadsTo<CrdtSpec>> {
    let allowed_forever =
        |action: &ActionOf<CrdtSpec>| !matches!(action, Action::Crash(..) | Action::Request(..));
    if spec.cut_off.is_some() {
        return vec![LeadsTo {
            name: DETOUR,
            from: |world| !ends_agree(world),
            to: ends_agree,
            allowed_forever,
        }];
    }
    vec![LeadsTo { name: CONVERGES, from: |world| !is_silent(world), to: is_silent, allowed_forever }]
}
