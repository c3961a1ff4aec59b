//! The smallest database: one file with a stamp and a sum. A test can hold it, break it, and count its copies.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io, thread};

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};

pub const FILE: &str = "tally";
/// Widens a race, so that each run meets it.
const RACE: Duration = Duration::from_millis(5);

#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub enum Change {
    Add(u64),
    /// Needs version 1.
    Double,
    /// Only fills the log.
    Pad(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Error,
    Panic,
    NoResponses,
    WrongSum,
    LateStamp,
    NoStampWithoutCommands,
    TornCopy,
    EmptyCopy,
    BonusForEachBatch,
}

#[derive(Default)]
pub struct Controls {
    pub fault: Mutex<Option<Fault>>,
    /// While it is set, a batch with commands does not return.
    pub is_held: AtomicBool,
    pub is_waiting: AtomicBool,
    pub checkpoints: AtomicU64,
    pub syncs: AtomicU64,
    /// That of the last batch with commands.
    pub version: AtomicU32,
}

impl Controls {
    pub fn with(fault: Fault) -> Arc<Self> {
        Arc::new(Self { fault: Mutex::new(Some(fault)), ..Self::default() })
    }

    pub fn set(&self, fault: Option<Fault>) {
        *self.fault.lock().unwrap() = fault;
    }

    fn fault(&self) -> Option<Fault> {
        *self.fault.lock().unwrap()
    }
}

#[derive(Clone)]
pub struct Tally {
    pub directory: PathBuf,
    controls: Arc<Controls>,
}

impl Tally {
    pub fn sum(&self) -> u64 {
        self.read().unwrap().0
    }

    fn read(&self) -> Fallible<(u64, Option<Vec<u8>>)> {
        let bytes = match fs::read(self.directory.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((0, None)),
            read => read?,
        };
        let (sum, stamp) = bytes.split_first_chunk().ok_or("the file is too short")?;
        Ok((u64::from_le_bytes(*sum), Some(stamp.to_vec()).filter(|stamp| !stamp.is_empty())))
    }
}

/// The rename is the transaction.
fn write(directory: &Path, sum: u64, stamp: Option<&[u8]>) -> Fallible {
    fs::write(directory.join("new"), [&sum.to_le_bytes(), stamp.unwrap_or_default()].concat())?;
    Ok(fs::rename(directory.join("new"), directory.join(FILE))?)
}

impl DiskStateMachine for Tally {
    type Command = Change;
    type Response = u64;
    type Reader = Self;
    type Options = Arc<Controls>;

    const VERSION: u32 = 1;

    fn open(directory: &Path, controls: &Arc<Controls>) -> Fallible<(Self, Self, Option<Vec<u8>>)> {
        let tally = Self { directory: directory.to_owned(), controls: Arc::clone(controls) };
        let (_, stamp) = tally.read()?;
        Ok((tally.clone(), tally, stamp))
    }

    fn apply(&mut self, batch: Batch<Change>) -> Fallible<Vec<u64>> {
        let (mut sum, old_stamp) = self.read()?;
        let fault = self.controls.fault();
        if batch.commands.is_empty() {
            let is_stamped = fault != Some(Fault::NoStampWithoutCommands);
            let stamp = if is_stamped { Some(batch.stamp) } else { old_stamp };
            return write(&self.directory, sum, stamp.as_deref()).map(|()| Vec::new());
        }
        self.controls.version.store(batch.version, SeqCst);
        while self.controls.is_held.load(SeqCst) {
            self.controls.is_waiting.store(true, SeqCst);
            thread::sleep(RACE);
        }
        self.controls.is_waiting.store(false, SeqCst);
        match fault {
            Some(Fault::Error) => return Err("the disk is on fire".into()),
            Some(Fault::Panic) => panic!("the index is out of range"),
            Some(Fault::WrongSum | Fault::BonusForEachBatch) => sum += 1000,
            _ => {}
        }
        let mut responses = Vec::new();
        for (_, change) in batch.commands {
            sum += match change {
                Change::Add(amount) => amount,
                Change::Double => sum,
                Change::Pad(_) => 0,
            };
            responses.push(sum);
        }
        if fault == Some(Fault::LateStamp) {
            write(&self.directory, sum, old_stamp.as_deref())?;
            thread::sleep(RACE);
        }
        write(&self.directory, sum, Some(&batch.stamp))?;
        Ok(if fault == Some(Fault::NoResponses) { Vec::new() } else { responses })
    }

    /// No test cuts the power.
    fn sync(&mut self) -> Fallible {
        self.controls.syncs.fetch_add(1, SeqCst);
        Ok(())
    }

    fn checkpoint(tally: &Self, directory: &Path) -> Fallible {
        tally.controls.checkpoints.fetch_add(1, SeqCst);
        let (mut sum, stamp) = tally.read()?;
        match tally.controls.fault() {
            Some(Fault::EmptyCopy) => return Ok(()),
            Some(Fault::TornCopy) => {
                // The sum is read once a later batch has changed it.
                let early = sum;
                for _ in 0..200 {
                    sum = tally.read()?.0;
                    if sum != early {
                        break;
                    }
                    thread::sleep(RACE);
                }
            }
            _ => {}
        }
        write(directory, sum, stamp.as_deref())
    }

    fn version_of(change: &Change) -> u32 {
        u32::from(matches!(change, Change::Double))
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok(Some(self.read()?.0))
    }
}
