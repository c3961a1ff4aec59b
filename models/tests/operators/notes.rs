//! A model of nodes that each append notes to their own disk, with bugs that show under wrong starts and slow disks.

use std::time::Duration;

use quorate::durable::{Image, Record, RecoverError};
use quorate::id::{CellId, LogId, NodeId, Permute};
use quorate::machine::{Context, Input, InputOf, Machine};
use quorate::time::Delay;
use quorate_check::simulate::{FaultModel, Rng, Simulated};
use quorate_check::spec::{Property, RequestOf, Spec};
use quorate_check::world::{FoundState, Mistake, World, disk_of};
use serde::{Deserialize, Serialize};

/// Correct: refuses the disk of another node, and waits for slow writes.
pub(crate) const CAREFUL: u8 = 0;
/// Bug: starts with any disk.
pub(crate) const TRUSTS_ANY_DISK: u8 = 1;
/// Bug: writes a note again if it is not durable in time.
pub(crate) const IMPATIENT: u8 = 2;
/// Correct, and declares neither wrong starts nor slow disks.
pub(crate) const SILENT: u8 = 3;

/// Violated if a node runs on the disk of another.
pub(crate) const OWN_DISK: &str = "a node runs on its own disk";

const OWNER: CellId = CellId(0);
const NOTES: LogId = LogId(0);
const PACE: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Notebook {
    me: NodeId,
    kind: u8,
    owned: bool,
    written: u64,
    /// The notes that are not durable yet, with their indices.
    open: Vec<(u64, u64)>,
}

impl Notebook {
    fn write(&mut self, note: u64, cx: &mut impl Context<Self>) {
        self.written += 1;
        self.open.push((self.written, note));
        cx.persist(Record::append(NOTES, self.written, note));
        cx.send(self.me, self.written);
    }
}

impl Machine for Notebook {
    type Config = ();
    type Message = u64;
    type Timer = u8;
    type Request = u64;
    type Cell = NodeId;
    type Entry = u64;
    type Notice = u64;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start if !self.owned => {
                self.owned = true;
                cx.persist(Record::Put { cell: OWNER, value: self.me });
            }
            Input::Request(note) => {
                self.write(note, cx);
                if self.kind == IMPATIENT {
                    cx.set_timer(0, Delay::exactly(PACE));
                }
            }
            Input::Message { message: index, .. } => {
                if let Some(at) = self.open.iter().position(|(open, _)| *open == index) {
                    cx.notify(self.open.remove(at).1);
                }
            }
            Input::Timer(_) if !self.open.is_empty() => {
                for (_, note) in std::mem::take(&mut self.open) {
                    self.write(note, cx);
                }
                cx.set_timer(0, Delay::exactly(PACE));
            }
            Input::Start | Input::Timer(_) | Input::Loaded { .. } => {}
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// One of the constants above.
    pub(crate) kind: u8,
}

impl Spec for Notes {
    type Machine = Notebook;
    type History = ();

    fn nodes(&self) -> usize {
        3
    }

    fn recover(&self, me: NodeId, disk: &Image<NodeId, u64>, _: u64) -> Result<Notebook, RecoverError> {
        let owner = disk.get(OWNER);
        if owner.is_some_and(|owner| *owner != me) && self.kind != TRUSTS_ANY_DISK {
            return Err(RecoverError::Inconsistent("the disk belongs to another node"));
        }
        let written = disk.last_index(NOTES).unwrap_or(0);
        Ok(Notebook { me, kind: self.kind, owned: owner.is_some(), written, open: Vec::new() })
    }

    fn check_durable_state(&self, machine: &Notebook, disk: &Image<NodeId, u64>) -> Result<(), &'static str> {
        let agrees = machine.written == disk.last_index(NOTES).unwrap_or(0);
        if agrees { Ok(()) } else { Err("the notes") }
    }

    fn requests(&self, _: &World<Self>, _: NodeId, _: &mut Vec<RequestOf<Self>>) {}

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(OWN_DISK, |world| {
                world
                    .ids()
                    .zip(world.nodes())
                    .all(|(id, node)| node.disk().get(OWNER).is_none_or(|owner| *owner == id))
            }),
            Property::sometimes("a note is durable", |world| {
                world.nodes().iter().any(|node| node.disk().last_index(NOTES).is_some())
            }),
        ]
    }

    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        disk: &Image<NodeId, u64>,
        applied: u64,
    ) -> Option<FoundState<Self>> {
        let mut disk = disk.clone();
        match mistake {
            _ if disk.get(OWNER).is_none() => return None,
            Mistake::EmptyDisk => disk = Image::default(),
            Mistake::OlderDisk(lost) => {
                let from = (disk.last_index(NOTES)? + 1).checked_sub(lost).filter(|from| *from > 0)?;
                disk.apply(Record::Truncate { log: NOTES, from }).ok()?;
            }
            Mistake::DiskOf(other) => disk = disk_of(self, other, node, &disk),
            Mistake::OtherPeers => {
                return Some(FoundState {
                    disk,
                    applied,
                    recovered: Err(RecoverError::config("other peers")),
                });
            }
        }
        Some(FoundState::from_disk(self, node, disk, applied))
    }

    /// The last notes may be lost, the identity of the node must not be.
    fn survives_wrong_start(&self, _: &World<Self>, _: NodeId, mistake: Mistake) -> bool {
        mistake != Mistake::EmptyDisk
    }
}

impl Simulated for Notes {
    fn detection_time(&self) -> Duration {
        PACE
    }

    fn fault_model(&self) -> FaultModel {
        let crashes = FaultModel { down_max: 2, ..FaultModel::default() };
        if self.kind == SILENT {
            return crashes;
        }
        FaultModel { wrong_starts: true, slowest_write: Some(PACE * 10), ..crashes }
    }

    /// Limited for [`IMPATIENT`] nodes, since they write each note many times.
    fn requests_max(&self) -> u64 {
        if self.kind == IMPATIENT { 3 } else { u64::MAX }
    }

    fn next_request(&self, _: &World<Self>, serial: u64, rng: &mut Rng) -> Option<(NodeId, u64)> {
        Some((NodeId(rng.below(3)), serial))
    }

    fn request_number(&self, request: &u64) -> Option<u64> {
        Some(*request)
    }

    fn answered_number(&self, notice: &u64) -> Option<u64> {
        Some(*notice)
    }

    fn timer_delay(&self, _: u8) -> Delay {
        Delay::exactly(PACE)
    }

    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, u64)> {
        world.machines().all(|notebook| notebook.open.is_empty()).then_some((NodeId(0), serial))
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        world.machines().all(|notebook| notebook.open.is_empty())
    }

    fn heals_within(&self) -> Duration {
        PACE * 20
    }
}
