//! Actions and worlds as text.

use std::fmt::Write as _;

use quorate::id::NodeId;
use quorate::ledger::{Output, OutputOf, PendingEffect};
use quorate::machine::Input;

use super::TraceOf;
use super::changes::changed_fields;
use crate::erased::{AnyAction, AnyEnvelope, AnyRules, AnyTrace, AnyWorld};
use crate::network::Envelope;
use crate::node::{CrashCut, InboxPick, Node, PendingInput, PendingOf};
use crate::panics::catch_panic;
use crate::spec::{MessageOf, Shown, Spec};
use crate::world::{Action, ActionOf, CrashPoint, Mistake, Refused, Rules, TOO_WIDE, World};

impl<S: Spec> Rules<S> {
    /// A trace, one readable line for each action.
    #[must_use]
    pub fn render(&self, trace: &TraceOf<S>) -> Vec<String> {
        self.erased().render(&AnyTrace::of::<S>(trace))
    }

    /// A world in a few lines: one for each node, and one each for messages in flight, used limits and history.
    #[must_use]
    pub fn describe_world(&self, world: &World<S>) -> String {
        let mut lines = Vec::new();
        for (id, node) in world.ids().zip(world.nodes()) {
            let mut line = format!("{id}: {}, disk {:?}", self.machine_text(&node.machine), node.disk());
            let held: Vec<String> = node.ledger.pending().map(|held| held_text(self.spec(), held)).collect();
            let timers: Vec<_> = node.ledger.timers().iter().map(|(timer, _)| timer).collect();
            // Writing to a string cannot fail.
            let _ = write!(line, ", held [{}], timers {timers:?}", held.join("; "));
            if !node.inbox.is_empty() {
                let _ = write!(line, ", owed {:?}", node.inbox);
            }
            let _ = write!(line, ", applied {}", node.applied);
            lines.push(line);
        }
        let flying = world.network().iter();
        let flying: Vec<_> = flying.map(|envelope| envelope_text(self.spec(), envelope)).collect();
        lines.push(format!("in flight: [{}]", flying.join("; ")));
        lines.push(format!("spent: {:?}", world.spent()));
        lines.push(format!("history: {:?}", world.history()));
        lines.extend(world.violation_reason().map(|reason| format!("reason: {reason}")));
        lines.join("\n")
    }

    /// One action, readable, with what it changed in its machine, and the notices that it delivered.
    #[must_use]
    pub fn describe(&self, before: &World<S>, action: &ActionOf<S>, after: &World<S>) -> String {
        let before = AnyWorld::new(before.clone());
        let after = AnyWorld::new(after.clone());
        self.erased().describe(&before, &AnyAction::of::<S>(action), &after)
    }

    /// The summary of a machine, or its `Debug` output if the spec has no summary.
    pub(crate) fn machine_text(&self, machine: &S::Machine) -> String {
        let summary = self.spec().summary(machine);
        if summary.is_empty() { format!("{machine:?}") } else { summary }
    }

    /// The notices that an action delivers, in words. `world` is the one before it.
    pub(crate) fn notice_texts(&self, world: &World<S>, action: &ActionOf<S>) -> Vec<String> {
        let Ok(Some(transition)) = self.apply_in_place(&mut world.clone(), action) else { return Vec::new() };
        let notices = transition.outputs().filter(|output| matches!(output, Output::Notify(_)));
        notices.map(|notice| output_text(self.spec(), notice)).collect()
    }

    /// An action in words, in the world before it.
    pub(crate) fn action_text(&self, world: &World<S>, action: &ActionOf<S>) -> String {
        match action {
            // Only the reduction "Late losses" (see `world/successors.rs`) drops a message on such a network.
            Action::Drop(envelope) if self.is_lossless() => {
                format!("{} (late: it arrives after this trace)", envelope_text(self.spec(), envelope))
            }
            Action::Crash(_, CrashPoint::InStep { step, outputs }, _) => {
                let whole = self.apply_in_place(&mut world.clone(), step).ok().flatten();
                let lost = whole.iter().flat_map(|transition| transition.last_outputs()).skip(*outputs);
                let lost: Vec<_> = lost.map(|output| output_text(self.spec(), output)).collect();
                format!("{}, losing {}", describe_action(self.spec(), world, action), lost.join("; "))
            }
            _ => describe_action(self.spec(), world, action),
        }
    }

    /// Whether `action` sends a message that merges with an equal one, on a network without losses. Any other
    /// network could have lost that message anyway, so the merge does not mislead the reader of a trace.
    pub(crate) fn loses_by_merge(&self, world: &World<S>, action: &ActionOf<S>) -> bool {
        if !self.is_lossless() {
            return false;
        }
        let Ok(Some(transition)) = self.apply_in_place(&mut world.clone(), action) else { return false };
        let mut network = world.network.clone();
        if let Action::Deliver(envelope, _) = action.step() {
            network.remove(envelope);
        }
        self.send_all(&mut network, &transition)
    }
}

impl dyn AnyRules {
    /// See [`Rules::render`].
    pub(crate) fn render(&self, trace: &AnyTrace) -> Vec<String> {
        let refusal = |at: usize, refused: Refused| format!("(action {at} does not apply: {refused:?})");
        let Some(mut world) = self.initial_world(trace.origin) else {
            return vec![refusal(0, Refused::Impossible)];
        };
        let mut lines = Vec::with_capacity(trace.actions.len());
        for (at, action) in trace.actions.iter().enumerate() {
            match self.apply_keeping_names(&world, action) {
                Ok(next) => {
                    lines.push(self.describe(&world, action, &next));
                    world = next;
                }
                Err(refused) => {
                    lines.push(refusal(at, refused));
                    break;
                }
            }
        }
        lines
    }

    /// See [`Rules::describe`].
    pub(crate) fn describe(&self, before: &AnyWorld, action: &AnyAction, after: &AnyWorld) -> String {
        let mut line = self.action_text(before, action);
        for id in before.ids() {
            let was = self.summary(before, id);
            let is = self.summary(after, id);
            if was != is {
                // Writing to a string cannot fail.
                let _ = write!(line, "  [{id}: {}]", summary_diff(&was, &is));
            } else if is.is_empty() && action.node() == Some(id) {
                let changes = changed_fields(&self.machine_text(before, id), &self.machine_text(after, id));
                if !changes.is_empty() {
                    let _ = write!(line, "  [{id}: {changes}]");
                }
            }
        }
        let notices = self.notice_texts(before, action);
        if !notices.is_empty() {
            let _ = write!(line, "  ({})", notices.join("; "));
        }
        if self.loses_by_merge(before, action) {
            line.push_str(if self.keeps_equal_messages() {
                "  (its message merges with an equal one that waits for the same fsync, as in a real node)"
            } else {
                "  (its message merges with an equal one: see `merges_equal_messages`)"
            });
        }
        if let Some(property) = after.violated_property() {
            let _ = write!(line, "  (violates \"{property}\")");
            if let Some(reason) = after.violation_reason() {
                let _ = write!(line, "  {reason}");
            }
        }
        line
    }

    /// A message with its sender and its receiver.
    pub(crate) fn envelope_text(&self, envelope: &AnyEnvelope) -> String {
        format!("{} -> {}: {}", envelope.from, envelope.to, self.message_text(&envelope.message))
    }

    /// Explains why an action is refused.
    pub(crate) fn explain_refusal(&self, world: &AnyWorld, action: &AnyAction, refused: Refused) -> String {
        let nodes = world.node_count();
        let is_there = |id: &NodeId| world.node(*id).is_some();
        match (refused, action) {
            (Refused::Bound(bound), _) => format!("the bound on `{bound}` of this world withholds it"),
            _ if world.violated_property().is_some() => {
                "a property was violated before, and the run ends there".to_owned()
            }
            (_, Action::Deliver(envelope, _) | Action::Duplicate(envelope, _) | Action::Drop(envelope)) => {
                let flying = world.messages().into_iter().filter(|flying| flying.to == envelope.to);
                let flying: Vec<String> = flying.map(|flying| self.envelope_text(&flying)).collect();
                format!(
                    "that message is not in flight; to {} there are: [{}]",
                    envelope.to,
                    flying.join("; ")
                )
            }
            (
                _,
                Action::Fire(id, ..)
                | Action::Flush(id)
                | Action::Inbox(id, ..)
                | Action::Crash(id, ..)
                | Action::WrongStart(id, ..),
            ) if !is_there(id) => {
                format!("there is no {id}; the nodes are n0 to n{}", nodes.saturating_sub(1))
            }
            (_, Action::Request(id, ..) | Action::Tick(id, _)) if !is_there(id) => {
                format!("there is no {id}; the nodes are n0 to n{}", nodes.saturating_sub(1))
            }
            (_, Action::Fire(..)) => "that timer is not set".to_owned(),
            (_, Action::Flush(_)) => "nothing waits to become durable".to_owned(),
            (_, Action::Inbox(_, InboxPick::NEXT, _)) => "the inbox of the node is empty".to_owned(),
            (_, Action::Inbox(..)) => "the inbox of the node has no such input".to_owned(),
            (_, Action::Crash(_, CrashPoint::InStep { .. }, _)) => {
                "the interrupted step is impossible here, or has too few outputs".to_owned()
            }
            (_, Action::Crash(id, ..)) => {
                let held = world.node(*id).map_or(0, |node| node.pending_changes());
                format!("only {held} effects are pending, so `kept` cannot be larger")
            }
            (_, Action::WrongStart(_, mistake, _)) => {
                format!("this node is never started with {} here", mistake.description())
            }
            (_, Action::Tick(..)) => "a clock does not move by that much here".to_owned(),
            (_, Action::Request(..)) => "the application does not make this request here".to_owned(),
        }
    }
}

/// Describes how a machine's summary changed. If both have the same number of comma-separated parts, shows
/// only the parts that differ.
fn summary_diff(was: &str, is: &str) -> String {
    let (before, after) = (was.split(", "), is.split(", "));
    if before.clone().count() != after.clone().count() {
        return format!("{was} -> {is}");
    }
    let parts = before.zip(after).filter(|(was, is)| was != is).map(|(was, is)| format!("{was} -> {is}"));
    parts.collect::<Vec<_>>().join(", ")
}

/// An action in words, in the world before it.
fn describe_action<S: Spec>(spec: &S, world: &World<S>, action: &ActionOf<S>) -> String {
    let node = |id: &NodeId| world.node(*id).map(|node| &**node);
    let line = match action {
        Action::Deliver(envelope, _) => envelope_text(spec, envelope),
        Action::Duplicate(envelope, _) => {
            format!("{} (a copy stays in flight)", envelope_text(spec, envelope))
        }
        Action::Drop(envelope) => format!("{} (lost)", envelope_text(spec, envelope)),
        Action::Fire(id, timer, _) => {
            format!("{id}: timer {}", spec.show(&Shown::Timer(*timer)))
        }
        Action::Request(id, request, _) => {
            format!("{id}: asked to {}", spec.show(&Shown::Request(request)))
        }
        Action::Flush(id) => {
            let record = node(id).and_then(|node| node.pending_records().next());
            let record = record.map(|record| spec.show(&Shown::Record(record)));
            format!("{id}: durable: {}", record.unwrap_or_else(|| "nothing".to_owned()))
        }
        Action::Inbox(id, pick, _) => {
            let text = node(id).and_then(|node| inbox_text(spec, *id, node, *pick));
            format!("{id}: {}", text.unwrap_or_else(|| "takes nothing".to_owned()))
        }
        Action::Crash(id, CrashPoint::Pending(cut), _) => {
            let parts = node(id).map_or_else(Vec::new, |node| crash_effects(spec, node, *cut));
            let parts = if parts.is_empty() { "with nothing held".to_owned() } else { parts.join(" | ") };
            format!("{id}: crash, {parts}")
        }
        Action::Crash(id, CrashPoint::InStep { step, .. }, _) => {
            let is_restart = matches!(**step, Action::Crash(..) | Action::WrongStart(..));
            let moment = if is_restart { "its next start" } else { "that step" };
            format!("{}, and {id} crashes during {moment}", describe_action(spec, world, step))
        }
        Action::WrongStart(id, mistake, _) => match node(id) {
            Some(node) => wrong_start(spec, *id, node, *mistake),
            None => format!("{id}: started with {}", mistake.description()),
        },
        Action::Tick(id, by) => format!("{id}: clock moves by {by} ns"),
    };
    match action.choices() {
        [] => line,
        choices if choices == TOO_WIDE => line,
        choices => format!("{line}  (choices {choices:?})"),
    }
}

/// Describes a `WrongStart` action: the operator's mistake, and whether recovery accepted the disk.
fn wrong_start<S: Spec>(spec: &S, id: NodeId, node: &Node<S>, mistake: Mistake) -> String {
    let lost = crash_effects(spec, node, CrashCut::after(0))
        .pop()
        .map(|lost| format!(", {lost}"))
        .unwrap_or_default();
    let found = catch_panic(|| spec.wrong_start(id, mistake, node.disk(), node.applied)).flatten();
    let answer = match found.map(|found| found.recovered) {
        Some(Ok(_)) => "accepted".to_owned(),
        Some(Err(why)) => format!("refused, so started again with its own disk: {why}"),
        None => "recovery fails".to_owned(),
    };
    format!("{id}: crash{lost}, started with {}: {answer}", mistake.description())
}

fn envelope_text<S: Spec>(spec: &S, envelope: &Envelope<MessageOf<S>>) -> String {
    format!("{} -> {}: {}", envelope.from, envelope.to, spec.show(&Shown::Message(&envelope.message)))
}

/// Describes the input that node `id` receives from its inbox; `None` if `pick` is impossible.
fn inbox_text<S: Spec>(spec: &S, id: NodeId, node: &Node<S>, pick: InboxPick) -> Option<String> {
    let mut text = match node.picked_input(id, pick)? {
        Input::Request(request) => format!("responds: {}", spec.show(&Shown::Request(&request))),
        Input::Message { message, .. } => format!("hears itself: {}", spec.show(&Shown::Message(&message))),
        Input::Loaded { log, from, entries } => {
            let entries: Vec<_> = entries.iter().map(|entry| spec.show(&Shown::Entry(entry))).collect();
            format!("read back from {log}, {from} and on: [{}]", entries.join(", "))
        }
        _ => return None,
    };
    let is_load_late = matches!(node.inbox.front(), Some(PendingInput::Loaded { .. }));
    let remarks = [
        (pick.position > 0 && is_load_late, " (it overtakes a load)"),
        (pick.position > 0 && !is_load_late, " (it overtakes a response of the application)"),
        (pick.reread.is_some(), " (the load sees later records of the same fsync)"),
        (pick.entries.is_some(), " (only some of the entries)"),
    ];
    text.extend(remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, remark)| remark));
    Some(text)
}

/// Describes which of the node's pending effects take effect if it crashes at `cut`, and which are lost.
pub(crate) fn crash_effects<S: Spec>(spec: &S, node: &Node<S>, cut: CrashCut) -> Vec<String> {
    let (mut done, mut lost) = (Vec::new(), Vec::new());
    for (position, effect) in node.ledger.kept_by_crash(usize::MAX).enumerate() {
        let fate = if cut.keeps(position, &effect) { &mut done } else { &mut lost };
        fate.push(held_text(spec, &effect));
    }
    let parts = [("after", done), ("losing", lost)].into_iter().filter(|(_, effects)| !effects.is_empty());
    parts.map(|(fate, effects)| format!("{fate} {}", effects.join("; "))).collect()
}

/// Describes an effect that is still pending in the ledger: a record that is not durable yet, or an output
/// that waits for one.
fn held_text<S: Spec>(spec: &S, held: &PendingOf<S>) -> String {
    match held {
        PendingEffect::Record(record) => {
            format!("write: {}", spec.show(&Shown::Record(record)))
        }
        PendingEffect::Output(output) => output_text(spec, output),
    }
}

fn output_text<S: Spec>(spec: &S, output: &OutputOf<S::Machine>) -> String {
    match output {
        Output::Send { to, message } => {
            format!("-> {to}: {}", spec.show(&Shown::Message(message)))
        }
        Output::Loopback(message) => {
            format!("-> itself: {}", spec.show(&Shown::Message(message)))
        }
        Output::Notify(notice) => {
            format!("tells {}", spec.show(&Shown::Notice(notice)))
        }
        Output::Load { log, from, upto } => format!("reads {log}, {from} to {upto}"),
    }
}
