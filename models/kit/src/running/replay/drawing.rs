//! Builds a drawing from a replayed trace.

use std::collections::BTreeMap;

use quorate::id::NodeId;

use super::{RecordedTrace, TraceError, TraceErrorKind, is_same_event};
use crate::draw::{
    Delivery, Drawing, Lane, LocalKind, PhaseSpan, ROWS_MAX, Row, RowKind, UndeliveredMessage,
};
use crate::erased::{AnyAction, AnyEnvelope, AnyRules, AnyWorld};
use crate::world::{Action, CrashPoint, Script};

/// Replays a trace and builds its drawing.
pub(super) fn drawing(
    rules: &dyn AnyRules,
    recorded: &RecordedTrace<AnyAction>,
) -> Result<Drawing, TraceError> {
    let rows = recorded.trace.actions.len();
    if rows > ROWS_MAX {
        return Err(TraceErrorKind::TooManyToDraw { rows }.at_line(1));
    }
    let mut world = rules.origin_world(recorded)?;
    let header = &recorded.header;
    let mut scene = DrawingBuilder::new(rules, &world);
    for (at, action) in recorded.trace.actions.iter().enumerate() {
        let next = rules
            .apply_recorded(&world, action)
            .map_err(|refused| rules.refusal(&world, recorded, at, refused))?;
        let at_ns = recorded.times.get(at).copied().flatten().map(|time| time.0);
        let text = rules.describe(&world, action, &next);
        let turns = header.cycle_from == Some(at);
        let before = at.checked_sub(1).and_then(|before| recorded.trace.actions.get(before));
        if let Action::Drop(envelope) = action
            && rules.is_lossless()
        {
            // On such a network the message is only late (see `Rules::action_text`), so it gets no cross.
            scene.late.extend(scene.in_flight.iter().find(|(flying, _)| flying == envelope).cloned());
        } else if before.is_some_and(|before| is_same_event(before, action)) && !turns {
            scene.merge_into_last_row(&text, scene.action_text(&world, action));
        } else {
            if turns {
                scene.cycle = Some(scene.rows.len());
            }
            let kind = scene.row_kind(&world, action);
            scene.rows.push(Row { step: at + 1, text, at_ns, kind });
        }
        for notice in rules.notice_texts(&world, action) {
            scene.extend_last_label(notice);
        }
        let mut interrupted = action;
        while let Action::Crash(_, CrashPoint::InStep { step, .. }, _) = interrupted {
            scene.extend_last_label("crash and restart".to_owned());
            interrupted = &**step;
        }
        scene.update_messages(action.step(), &next);
        scene.update_phases(&next);
        world = next;
    }
    if header.cycle_from == Some(rows) {
        scene.cycle = Some(scene.rows.len());
    }
    let is_violated = |property: &&str| match header.cycle_from {
        Some(from) => rules.check_lasso(recorded, from).is_ok(),
        None => rules.violates_named(property, &world),
    };
    let property = header.property.as_deref().filter(is_violated);
    Ok(Drawing {
        title: format!("{}/{}", header.protocol, header.world.name()),
        violated: property.or_else(|| rules.violated(&world)).map(str::to_owned),
        lanes: scene.lanes(&world),
        undelivered: scene.undelivered(),
        phases: scene.phases,
        rows: scene.rows,
        cycle: scene.cycle,
    })
}

/// Collects the rows, phases and messages of a `Drawing` while a trace is replayed.
struct DrawingBuilder<'a> {
    rules: &'a dyn AnyRules,
    rows: Vec<Row>,
    phases: Vec<PhaseSpan>,
    /// For each lane (one per node), the index in `phases` of the phase that the node is currently in, if
    /// any.
    current_phases: BTreeMap<usize, usize>,
    /// The messages in flight, with the number of rows before each was sent.
    in_flight: Vec<(AnyEnvelope, usize)>,
    /// The messages that were neither delivered nor lost, but removed because the spec says that they can no
    /// longer have an effect.
    without_effect: Vec<(AnyEnvelope, usize)>,
    /// The messages that a search has dropped from a network without losses.
    late: Vec<(AnyEnvelope, usize)>,
    /// If the trace ends in a cycle that repeats forever, the number of rows before it.
    cycle: Option<usize>,
}

impl<'a> DrawingBuilder<'a> {
    fn new(rules: &'a dyn AnyRules, world: &AnyWorld) -> Self {
        let in_flight = world.messages().into_iter().map(|envelope| (envelope, 0)).collect();
        let (rows, phases, without_effect) = (Vec::new(), Vec::new(), Vec::new());
        let current_phases = BTreeMap::new();
        let mut scene = Self {
            rules,
            rows,
            phases,
            current_phases,
            in_flight,
            without_effect,
            late: Vec::new(),
            cycle: None,
        };
        scene.update_phases(world);
        scene
    }

    /// How to draw `action`, given the `world` before it.
    fn row_kind(&self, world: &AnyWorld, action: &AnyAction) -> RowKind {
        let (node, kind, label) = match action {
            Action::Deliver(envelope, _) => return self.message(envelope, Delivery::Delivered),
            Action::Duplicate(envelope, _) => return self.message(envelope, Delivery::Duplicated),
            Action::Drop(envelope) => return self.message(envelope, Delivery::Lost),
            Action::Fire(node, timer, _) => {
                // Describe the action with an empty script, so that the label leaves out the results of
                // `cx.choose`.
                let plain = Action::Fire(*node, timer.clone(), Script::new());
                (*node, LocalKind::Timer, vec![self.action_text(world, &plain)])
            }
            Action::Request(node, ..) => (*node, LocalKind::Request, vec![self.action_text(world, action)]),
            Action::Flush(node) => (*node, LocalKind::Disk, vec![self.action_text(world, action)]),
            Action::Inbox(node, ..) => (*node, LocalKind::Inbox, vec![self.action_text(world, action)]),
            Action::Tick(node, _) => (*node, LocalKind::Clock, vec![self.action_text(world, action)]),
            Action::Crash(_, CrashPoint::InStep { step, .. }, _) => return self.row_kind(world, step),
            Action::Crash(node, CrashPoint::Pending(cut), _) => {
                let parts = self.rules.crash_effects(world, *node, *cut);
                (*node, LocalKind::Crash, [vec!["crash and restart".to_owned()], parts].concat())
            }
            Action::WrongStart(node, ..) => (*node, LocalKind::Crash, vec![self.action_text(world, action)]),
        };
        RowKind::Local { lane: lane_index(node), kind, label }
    }

    /// Appends an action to the last row instead of adding a row, for actions that belong to the same event
    /// (see `event_grouping.rs`).
    fn merge_into_last_row(&mut self, says: &str, named: String) {
        let Some(row) = self.rows.last_mut() else { return };
        row.text.push_str("; then ");
        row.text.push_str(says);
        self.extend_last_label(named);
    }

    fn extend_last_label(&mut self, named: String) {
        let Some(row) = self.rows.last_mut() else { return };
        match &mut row.kind {
            RowKind::Message { label, .. } => {
                label.push_str("; ");
                label.push_str(&named);
            }
            RowKind::Local { label, .. } => label.push(named),
        }
    }

    /// An action in words, without the name of its node.
    fn action_text(&self, world: &AnyWorld, action: &AnyAction) -> String {
        let name = self.rules.action_text(world, action);
        name.split_once(": ").map(|(_, rest)| rest.to_owned()).unwrap_or(name)
    }

    fn message(&self, envelope: &AnyEnvelope, delivery: Delivery) -> RowKind {
        let sent = self.in_flight.iter().find(|(flying, _)| flying == envelope).map_or(0, |(_, sent)| *sent);
        let label = self.rules.message_text(&envelope.message);
        RowKind::Message {
            from: lane_index(envelope.from),
            to: lane_index(envelope.to),
            sent,
            label,
            delivery,
        }
    }

    /// Updates `in_flight` and `without_effect` with the messages that `action`, in the last row, added to
    /// the network or removed from it.
    fn update_messages(&mut self, action: &AnyAction, after: &AnyWorld) {
        let row = self.rows.len();
        if let Action::Deliver(taken, _) | Action::Drop(taken) = action
            && let Some(at) = self.in_flight.iter().position(|(envelope, _)| envelope == taken)
        {
            self.in_flight.remove(at);
        }
        // Match the messages one by one, because equal ones may be in flight together.
        let mut new = after.messages();
        let is_gone = |(envelope, _): &mut (AnyEnvelope, usize)| {
            let at = new.iter().position(|flying| flying == envelope);
            at.map(|at| new.remove(at)).is_none()
        };
        self.without_effect.extend(self.in_flight.extract_if(.., is_gone));
        self.in_flight.extend(new.into_iter().map(|envelope| (envelope, row)));
    }

    /// Records the phases of the nodes after the last row.
    fn update_phases(&mut self, world: &AnyWorld) {
        let row = self.rows.len();
        for (lane, id) in world.ids().enumerate() {
            // Extend the node's current phase to this row first. It must reach this far even if the node now
            // has no phase label and we skip the rest.
            let current = self.current_phases.remove(&lane);
            if let Some(at) = current {
                self.phases[at].upto = row;
            }
            let Some(band) = self.rules.phase_label(world, id) else { continue };
            // Reuse the current span if the phase is unchanged. Also reuse it if it began in this very row:
            // one row can hold several actions, and we show only the last phase.
            let continues = |span: &PhaseSpan| span.phase == band || (span.from == row && row > 0);
            if let Some(at) = current.filter(|at| continues(&self.phases[*at])) {
                self.phases[at].phase = band;
                self.current_phases.insert(lane, at);
                continue;
            }
            self.current_phases.insert(lane, self.phases.len());
            self.phases.push(PhaseSpan { lane, from: row, upto: row, phase: band });
        }
    }

    fn undelivered(&self) -> Vec<UndeliveredMessage> {
        let stub = |(envelope, sent): &(AnyEnvelope, usize), fate: &str| {
            let text = format!("{} ({fate})", self.rules.envelope_text(envelope));
            UndeliveredMessage {
                from: lane_index(envelope.from),
                to: lane_index(envelope.to),
                sent: *sent,
                text,
            }
        };
        let flying =
            self.in_flight.iter().chain(&self.late).map(|flying| stub(flying, "still in flight at the end"));
        let idle = self.without_effect.iter().map(|idle| stub(idle, "without effect, so never delivered"));
        let mut stubs: Vec<_> = flying.chain(idle).collect();
        stubs.sort_by_key(|stub| (stub.sent, stub.from, stub.to));
        stubs
    }

    fn lanes(&self, world: &AnyWorld) -> Vec<Lane> {
        let lane = |id: NodeId| {
            let summary = self.rules.machine_text(world, id);
            let mut state: Vec<String> = summary_parts(&summary);
            match world.node(id).map_or(0, |node| node.pending_record_count()) {
                0 => {}
                1 => state.push("1 record not durable".to_owned()),
                many => state.push(format!("{many} records not durable")),
            }
            Lane { name: id.to_string(), state }
        };
        world.ids().map(lane).collect()
    }
}

/// Splits a summary at its commas, except for those inside brackets.
fn summary_parts(summary: &str) -> Vec<String> {
    let (mut parts, mut depth) = (vec![String::new()], 0_usize);
    for c in summary.chars() {
        match c {
            '[' | '(' | '{' => depth += 1,
            ']' | ')' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        match parts.last_mut() {
            Some(part) if c != ',' || depth > 0 => part.push(c),
            _ => parts.push(String::new()),
        }
    }
    let parts = parts.into_iter().map(|part| part.trim().to_owned());
    parts.filter(|part| !part.is_empty()).collect()
}

fn lane_index(id: NodeId) -> usize {
    crate::world::node_index(id)
}
