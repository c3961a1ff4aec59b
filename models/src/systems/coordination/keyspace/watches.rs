//! The shipped [`Watchers`] of one node, while a client writes and compacts. A task reads its watch only after a wake-up.
//!
//! Revisions stand for the applied indices: the node has applied at least what its own writer has seen.

use quorate::coordination::keyspace::{Answer, Command, History, KeyRange, Keyspace, Put, Query, Revision};
use quorate::internal::coordination::{WatchId, Watchers};
use quorate::raft::Index;
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

const IN_ORDER: &str = "a watch returns the events of its keys, without a gap or a repeat";
const NO_LOST_WAKE_UP: &str = "a task that waits for its watch has read all copied events";
const CONCERNED: &str = "a write wakes only the watches that it concerns";
const PROGRESS: &str = "the progress of a watch is neither ahead of its events nor before its creation";
const SPARED: &str = "a compaction ends only a watch that has missed an event";
const COMPLETE: &str = "a watch returns two events";
const ENDED: &str = "a compaction ends a watch";

/// The first revision with an event.
const START: Revision = Revision(2);
/// The keys that the writer puts, in order. Then it compacts.
const PUTS: [&str; 3] = ["a", "b/1", "a"];

pub(super) fn world() -> (NodeWatches, Scope) {
    let task = |keys| Task { keys, watch: None, is_awake: true, events: Vec::new(), is_compacted: false };
    let model = NodeWatches {
        tasks: vec![task(KeyRange::key("a")), task(KeyRange::prefix("b/"))],
        watchers: Watchers::default(),
        written: 0,
        known: Revision(1),
        copied: Revision(1),
        applied: Index(0),
        is_writing: false,
        is_copying: false,
    };
    (model, Scope::new(1))
}

#[derive(Clone, Debug, Hash)]
pub(super) struct NodeWatches {
    tasks: Vec<Task>,
    watchers: Watchers,
    written: usize,
    /// The revision of the latest answered write.
    known: Revision,
    /// The revision of the latest published copy, and the index that the node knows it to contain.
    copied: Revision,
    applied: Index,
    is_writing: bool,
    is_copying: bool,
}

#[derive(Clone, Debug, Hash)]
struct Task {
    keys: KeyRange,
    /// The watch, and the revision that was known at its creation.
    watch: Option<(WatchId, Revision)>,
    is_awake: bool,
    events: Vec<Revision>,
    is_compacted: bool,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Write,
    Copy,
    Watch(usize),
    Read(usize),
}

impl NodeWatches {
    fn read(&mut self, at: usize) {
        let task = &mut self.tasks[at];
        let Some((id, _)) = task.watch else { return };
        let Some(unread) = self.watchers.take_unread(id) else { return task.is_awake = false };
        let (page, left) = unread.read(&task.keys);
        left.into_iter().for_each(|left| self.watchers.put_back(id, left));
        match page {
            Ok(page) => task.events.extend(page.events.iter().map(|event| event.revision())),
            Err(_) => task.is_compacted = true,
        }
    }

    fn publish(&mut self, history: &History, applied: Index, cx: &mut Client<'_, Self>) {
        let was_started: Vec<_> = self.tasks.iter().map(|task| self.progress(task).is_some()).collect();
        let mut woken = Vec::new();
        self.watchers.publish(history.clone(), applied, |id| woken.push(id));
        for (task, was_started) in self.tasks.iter_mut().zip(was_started) {
            if task.watch.is_some_and(|(id, _)| woken.contains(&id)) {
                let is_idle =
                    history.events(&task.keys, self.copied.next()).is_ok_and(|page| page.events.is_empty());
                cx.ensure(!was_started || !is_idle, CONCERNED);
                task.is_awake = true;
            }
        }
        self.copied = history.revision();
        self.applied = applied;
    }

    fn progress(&self, task: &Task) -> Option<Revision> {
        self.watchers.progress(task.watch?.0)
    }
}

/// A node with `revision` has applied at least so many entries: an empty keyspace has revision 1.
const fn least_index(revision: Revision) -> Index {
    Index(revision.0 - 1)
}

/// The revisions up to `last` that have an event for `task`.
fn events_of(view: &View<'_, NodeWatches>, task: &Task, last: Revision) -> Vec<Revision> {
    let events = view.ghost.iter().filter(|(revision, key)| *revision <= last && task.keys.contains(key));
    events.map(|(revision, _)| *revision).collect()
}

impl Model for NodeWatches {
    type State = Keyspace;
    type Action = Action;
    /// The index that a copy contains. `None` for a write.
    type Tag = Option<Index>;
    /// The key of each revision.
    type Ghost = Vec<(Revision, Vec<u8>)>;

    fn actions(&self, _: usize, _: Time) -> Vec<Action> {
        let mut actions = Vec::new();
        actions.extend((!self.is_writing && self.written <= PUTS.len()).then_some(Action::Write));
        actions.extend((!self.is_copying && !self.watchers.is_empty()).then_some(Action::Copy));
        // The watches begin in their order, and the second after the first write. That leaves few states.
        let next = self.tasks.iter().position(|task| task.watch.is_none());
        actions.extend(next.filter(|at| *at <= self.written).map(Action::Watch));
        let readers = self.tasks.iter().enumerate().filter(|(_, task)| task.watch.is_some() && task.is_awake);
        actions.extend(readers.map(|(at, _)| Action::Read(at)));
        actions
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let applied = least_index(self.known);
        match action {
            Action::Write => {
                let put = PUTS.get(self.written).map(|key| Put::new(*key, "").into());
                cx.write(None, put.unwrap_or(Command::Compact(self.known)));
                self.written += 1;
                self.is_writing = true;
            }
            Action::Copy => {
                cx.read(Some(applied), Query::History);
                self.is_copying = true;
            }
            Action::Watch(at) => {
                let id = self.watchers.add(self.tasks[at].keys.clone(), START, applied);
                self.tasks[at].watch = Some((id, self.known));
            }
            Action::Read(at) => self.read(at),
        }
    }

    fn reply(&mut self, applied: Option<Index>, reply: Reply<Keyspace>, cx: &mut Client<'_, Self>) {
        match (reply, applied) {
            (Reply::Read(Ok(Answer::History(history))), Some(applied)) => self.publish(&history, applied, cx),
            (Reply::Written(Ok(outcome)), _) => self.known = outcome.revision(),
            _ => {}
        }
        self.is_copying &= applied.is_none();
        self.is_writing &= applied.is_some();
    }

    fn observe(
        ghost: &mut Self::Ghost,
        _: &Keyspace,
        entry: Entry<'_, Keyspace>,
        after: &Keyspace,
    ) -> Result<(), &'static str> {
        if let Entry::Command { command: Command::Put(put), .. } = entry {
            ghost.push((after.revision(), put.key.clone()));
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(CONCERNED),
            Property::<Self>::always(IN_ORDER, |view| {
                view.model
                    .tasks
                    .iter()
                    .all(|task| events_of(view, task, view.state.revision()).starts_with(&task.events))
            }),
            Property::<Self>::always(NO_LOST_WAKE_UP, |view| {
                let mut waiting = view.model.tasks.iter().filter(|task| !task.is_awake);
                // A watch that is newer than the copy waits for the next one.
                waiting.all(|task| {
                    task.watch.is_some_and(|(_, created)| least_index(created) > view.model.applied)
                        || task.events == events_of(view, task, view.model.copied)
                })
            }),
            Property::<Self>::always(PROGRESS, |view| {
                view.model.tasks.iter().all(|task| match (view.model.progress(task), task.watch) {
                    (Some(progress), Some((_, created))) => {
                        progress >= created && task.events == events_of(view, task, progress)
                    }
                    _ => true,
                })
            }),
            Property::<Self>::always(SPARED, |view| {
                let compacted = view.state.status().compacted.unwrap_or(START);
                let mut ended = view.model.tasks.iter().filter(|task| task.is_compacted);
                ended.all(|task| events_of(view, task, Revision(compacted.0 - 1)).len() > task.events.len())
            }),
            Property::<Self>::sometimes(COMPLETE, |view| {
                view.model.tasks.iter().any(|task| task.events.len() == 2)
            }),
            Property::<Self>::sometimes(ENDED, |view| view.model.tasks.iter().any(|task| task.is_compacted)),
        ]
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        world()
    }
}
