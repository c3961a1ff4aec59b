//! The conformance check for a [`DiskStateMachine`]. It batches, copies and kills the database, and compares
//! the result with a reference.
//!
//! The reference is another database of the same type, which is never interrupted. The user's commands are
//! applied in an endless cycle, so that a copy or a kill always overlaps with a running batch. The index in a
//! database's stamp then tells us how many commands its data must reflect.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::erased::{AnyReader, Kind, Opened, call, kind_of};
use super::files::Packer;
use super::{DiskStateMachine, Fallible};
use crate::driver::runtime::child::{Parent, Role, kill_self, write_file};
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{
    Stopwatch, block_thread, lock, random, read_file, spawn_joinable, spawn_thread, tree,
};
use crate::id::ClusterId;
use crate::internal::replicated::disk::{EncodedBatch, Response, Stamp};
use crate::internal::replicated::encode_with;
use crate::internal::versions::SERVICE_LEVEL;
use crate::raft::{Index, Position, Term};
use crate::replicated::Encoded;
use crate::wire;

/// The lengths of batches that are compared with batches of one command. The last is the longest that a node makes.
const LENGTHS: [u64; 3] = [2, 3, LONGEST];
const LONGEST: u64 = 1024;
/// The rounds of the check of copies. In each one, we make checkpoints while another thread calls `sync` once
/// and then applies batches.
const COPY_ROUNDS: usize = 16;
/// A `sync` may move data between files, and only some rounds catch that moment. So we run this many cheaper
/// rounds as well, which check only the stamp of each copy.
const STAMP_ROUNDS: usize = 64;
/// The batches that we apply between two rounds, so that the next `sync` has data to move.
const UNSYNCED_BATCHES: u64 = 32;
/// The most checkpoints that we make during one `sync`, which may be waiting for a gap between them. Only the
/// last `EXAMINED_COPIES` are kept and examined.
const COPIES_BESIDE_SYNC: usize = 256;
const EXAMINED_COPIES: usize = 6;
/// The length of the batches that are applied concurrently with those checkpoints.
const WRITER_LENGTH: u64 = 2;
const KILLS: usize = 32;
/// A child process is killed at a random moment within the time that this many batches take.
const BATCHES_UNTIL_KILL: u32 = 4;
/// The names of the file that passes the commands to the child processes, and of the database that they work
/// on.
const COMMANDS: &str = "commands";
const KILLED: &str = "killed";
const ONE_TRANSACTION: &str = "`checkpoint` must read stamp and data in one transaction. In a copy";
const LATEST_STAMP: &str = "a copy must have the stamp of the latest batch, and has none or an older one";

/// Checks an implementation of [`DiskStateMachine`] with your `commands`. Call it in a `#[test]`.
///
/// `dump` returns all data as text, in a defined order and without the stamp. The commands are repeated as often as needed. Include
/// some that the data refuse, and some that change the data each time, such as an increment. All batches have the latest version.
///
/// | it finds | by |
/// |---|---|
/// | results that depend on the bounds of batches | comparing responses, data and digests for batches of several lengths |
/// | a response that callers would never receive | decoding it |
/// | a stamp that is not stored or not returned | opening the database again, also after an empty batch |
/// | an inconsistent or old copy, or one that still changes | making checkpoints beside batches and syncs |
/// | a copy that lacks what `dump` omits, such as an index | applying the commands to each copy, and comparing responses, data and digests |
/// | a stamp outside the transaction | killing a child process during its batches |
/// | a digest or a response that depends on memory | comparing them after those kills |
///
/// **It cannot see a missing [`sync`](DiskStateMachine::sync)**: the operating system retains the writes of a killed process.
/// Copies and kills happen at random times, so a fault that lasts for a tiny part of a batch may escape one run.
///
/// Each child runs the current test again, up to this call. So do nothing before the call that must not be repeated. The
/// databases are in the temporary directory of the system.
///
/// # Panics
/// If the implementation violates a rule, or one of its calls fails. The message names the rule.
pub fn check_disk_state<D: DiskStateMachine>(
    options: D::Options,
    commands: &[D::Command],
    dump: impl Fn(&D::Reader) -> Fallible<String>,
) {
    assert!(!commands.is_empty(), "commands is empty: pass some that change the data");
    let encode = |command| encode_with(D::ENCODING, command).expect("each command reads back as written");
    let subject = Subject {
        kind: kind_of::<D>(options),
        commands: commands.iter().map(encode).collect(),
        version: D::VERSION,
    };
    let dump = |reader: &AnyReader| dump((**reader).downcast_ref().ok_or("the reader has another type")?);
    if let Err(violation) = run(subject, &dump) {
        panic!("check_disk_state: {violation}");
    }
}

type Dump<'a> = &'a dyn Fn(&AnyReader) -> Fallible<String>;

fn run(subject: Subject, dump: Dump<'_>) -> Fallible {
    match Role::of_next_call()? {
        Role::Bystander => Ok(()),
        Role::Child(directory) => apply_until_killed(subject, &directory),
        Role::Parent(parent) => {
            let check = Check { subject, dump, parent };
            check.bounds()?;
            check.stamps()?;
            check.kills()?;
            check.copies()?;
            check.stamps_of_copies()
        }
    }
}

/// The implementation under test.
#[derive(Clone)]
struct Subject {
    kind: Arc<dyn Kind>,
    commands: Arc<[Encoded]>,
    version: u32,
}

/// An open database, with the number of commands that its stamp names.
struct Instance {
    subject: Subject,
    opened: Opened,
    applied: u64,
}

/// [`Instance::apply`] or [`Instance::skip`].
type NextBatch = fn(&mut Instance, u64) -> Fallible<Vec<Response>>;

impl Subject {
    fn open(&self, directory: &Path) -> Fallible<Instance> {
        let opened = call(|| "`open`".into(), || self.kind.open(directory))?;
        let stamp = opened.stamp.as_deref().map(Stamp::decode).transpose();
        let stamp = stamp.map_err(|_| {
            "`open` returns a stamp that no batch had: store its bytes unchanged, and return `None` for a new database"
        })?;
        Ok(Instance { subject: self.clone(), opened, applied: stamp.map_or(0, |stamp| stamp.last.index.0) })
    }
}

impl Instance {
    /// Applies the next `length` commands in one batch.
    fn apply(&mut self, length: u64) -> Fallible<Vec<Response>> {
        let all = &self.subject.commands;
        let following = all.iter().cycle().skip(usize::try_from(self.applied)? % all.len());
        let last = self.applied + length;
        let commands = (self.applied + 1..=last).map(Index).zip(following.cloned()).collect();
        self.apply_stamped(commands, last)
    }

    /// Applies a batch of `length` entries that have no command.
    fn skip(&mut self, length: u64) -> Fallible<Vec<Response>> {
        self.apply_stamped(Vec::new(), self.applied + length)
    }

    fn apply_stamped(&mut self, commands: Vec<(Index, Encoded)>, last: u64) -> Fallible<Vec<Response>> {
        let version = self.subject.version;
        let position = Position { term: Term(1), index: Index(last) };
        let stamp = Stamp { cluster: ClusterId(1), identity: None, last: position, version };
        let batch = EncodedBatch { commands, version, level: SERVICE_LEVEL, stamp, wants_digest: false };
        let doing = || format!("`apply` of the batch up to command {last}");
        let responses = call(doing, || self.opened.database.apply(&batch))?;
        self.applied = last;
        Ok(responses.into_iter().map(|(response, _)| response).collect())
    }

    /// Applies the commands up to `last`, in batches of at most `length`.
    fn advance(&mut self, last: u64, length: u64) -> Fallible<Vec<Response>> {
        let mut responses = Vec::new();
        while self.applied < last {
            responses.extend(self.apply(length.min(last - self.applied))?);
        }
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        Ok(call(|| "`sync`".into(), || self.opened.database.sync())?)
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok(call(|| "`digest`".into(), || self.opened.database.digest())?)
    }
}

struct Check<'a> {
    subject: Subject,
    dump: Dump<'a>,
    parent: Parent,
}

impl Check<'_> {
    fn bounds(&self) -> Fallible {
        const RULE: &str = "results depend on the bounds of batches, or on more than the commands";
        let count = self.subject.commands.len() as u64;
        let mut reference = self.create("single")?;
        let expected = reference.advance(count, 1)?;
        if let Some(at) = expected.iter().position(|response| response.0.is_none()) {
            let problem =
                "does not read back as written: change its type, or set `ENCODING` to `SelfDescribing`";
            return Err(format!("the response to commands[{at}] {problem}").into());
        }
        for length in LENGTHS {
            let mut instance = self.create(&format!("batches-of-{length}"))?;
            let responses = instance.advance(count, length)?;
            let rule = format!("{RULE}. In batches of {length}, and not of 1");
            if let Some(at) = responses.iter().zip(&expected).position(|(one, other)| one != other) {
                return Err(format!("{rule}, commands[{at}] has another response").into());
            }
            self.compare(&instance, &reference, &rule)?;
            if instance.digest()? != reference.digest()? {
                return Err(format!("{rule}, the same data have another digest").into());
            }
        }
        Ok(())
    }

    fn stamps(&self) -> Fallible {
        let mut instance = self.create("reopened")?;
        instance.apply(1)?;
        // Apply a batch without commands, which must still advance the stamp.
        instance.skip(1)?;
        instance.sync()?;
        drop(instance);
        if self.subject.open(&self.path("reopened"))?.applied != 2 {
            return Err("`open` must return the stamp of the last batch, also of an empty one".into());
        }
        Ok(())
    }

    fn kills(&self) -> Fallible {
        // Pass our commands to the children in a file. Each child reruns the test, which might generate
        // different ones at random.
        let mut commands = Vec::new();
        wire::encode_with_checksum(&*self.subject.commands, COMMANDS.as_bytes(), usize::MAX, &mut commands)?;
        write_file(&self.path(COMMANDS), &commands)?;

        let mut reference = self.create("never-killed")?;
        drop(self.create(KILLED)?);
        for _ in 0..KILLS {
            self.parent.run_child()?;
            let mut survivor = self.subject.open(&self.path(KILLED))?;
            if survivor.applied <= reference.applied {
                return Err("a kill has lost a batch that `sync` had made durable".into());
            }
            reference.advance(survivor.applied, LONGEST)?;
            let rule = "store the stamp and the whole batch in one transaction. After a kill";
            self.compare(&survivor, &reference, rule)?;
            if survivor.digest()? != reference.digest()? {
                return Err(
                    "the same data have another digest after a restart: store it with the data".into()
                );
            }
        }

        let mut survivor = self.subject.open(&self.path(KILLED))?;
        let last = reference.applied + self.subject.commands.len() as u64;
        if survivor.advance(last, LONGEST)? != reference.advance(last, LONGEST)? {
            return Err(
                "the same commands have other responses after a restart: store all state with the data"
                    .into(),
            );
        }
        Ok(())
    }

    fn copies(&self) -> Fallible {
        let mut references = References {
            at_copy: self.create("never-copied")?,
            ahead: self.create("never-copied-ahead")?,
            responses: Vec::new(),
        };
        let original = Arc::new(Mutex::new(self.create("copied")?));
        lock(&original).apply(1)?;
        for _ in 0..COPY_ROUNDS {
            let copies = self.copy_beside_writer(&original, Instance::apply)?;
            // Keep writing to the original. If a copy shares files with it, for example through hard links,
            // that changes the copy, and `examine` notices.
            for _ in 0..UNSYNCED_BATCHES {
                lock(&original).apply(WRITER_LENGTH)?;
            }
            for Copied { directory, possible } in copies {
                let moved = self.transfer(&directory)?;
                self.examine(self.subject.open(&moved)?, &possible, &mut references)?;
                tree::remove(&moved)?;
            }
        }
        Ok(())
    }

    fn stamps_of_copies(&self) -> Fallible {
        let original = Arc::new(Mutex::new(self.create("stamped")?));
        for _ in 0..STAMP_ROUNDS {
            for _ in 0..UNSYNCED_BATCHES {
                lock(&original).skip(WRITER_LENGTH)?;
            }
            for Copied { directory, possible } in self.copy_beside_writer(&original, Instance::skip)? {
                if self.open_copy(&directory)?.applied < *possible.start() {
                    return Err(LATEST_STAMP.into());
                }
                tree::remove(&directory)?;
            }
        }
        Ok(())
    }

    fn open_copy(&self, directory: &Path) -> Fallible<Instance> {
        Ok(self.subject.open(directory).map_err(|error| format!("{ONE_TRANSACTION}, {error}"))?)
    }

    /// Treats a checkpoint as a real node would: opens it once, reads its files, and moves them to another
    /// directory.
    fn transfer(&self, directory: &Path) -> Fallible<PathBuf> {
        drop(self.open_copy(directory)?);
        let mut packer = Packer::new(directory)?;
        while packer.next_part()?.is_some() {}
        let moved = directory.with_extension("moved");
        tree::rename(directory, &moved)?;
        Ok(moved)
    }

    fn examine(
        &self,
        mut copy: Instance,
        possible: &RangeInclusive<u64>,
        references: &mut References,
    ) -> Fallible {
        const RULE: &str =
            "`checkpoint` must copy all that commands depend on. After further commands in a copy";
        let References { at_copy, ahead, responses } = references;
        if copy.applied > *possible.end() {
            return Err(
                "a copy has changed after `checkpoint` has returned: copy the files, and do not link them"
                    .into(),
            );
        }
        if copy.applied < at_copy.applied.max(*possible.start()) {
            return Err(LATEST_STAMP.into());
        }
        at_copy.advance(copy.applied, LONGEST)?;
        self.compare(&copy, at_copy, ONE_TRANSACTION)?;
        if copy.digest()? != at_copy.digest()? {
            return Err("the same data have another digest in a copy: copy it with the data".into());
        }

        let copied = usize::try_from(copy.applied)?;
        let last = copy.applied + self.subject.commands.len() as u64;
        responses.extend(ahead.advance(last, LONGEST)?);
        if copy.advance(last, LONGEST)? != responses[copied..] {
            return Err(format!("{RULE}, the responses differ").into());
        }
        self.compare(&copy, ahead, RULE)?;
        if copy.digest()? != ahead.digest()? {
            return Err(format!("{RULE}, the digest differs").into());
        }
        Ok(())
    }

    fn copy_beside_writer(
        &self,
        original: &Arc<Mutex<Instance>>,
        next_batch: NextBatch,
    ) -> Fallible<VecDeque<Copied>> {
        let reader = Arc::clone(&lock(original).opened.reader);
        let applied = AtomicU64::new(lock(original).applied);
        let writer = Arc::new(Writer { applied, ..Writer::default() });
        let shared = Arc::clone(&writer);
        let original = Arc::clone(original);
        let thread =
            spawn_joinable("batches".into(), Box::new(move || shared.run(&mut lock(&original), next_batch)))?;
        let copies = self.copy_until_synced(&reader, &writer);
        writer.is_stopped.store(true, Ordering::SeqCst);
        thread.join();
        writer.failure.change(Option::take).map_or(copies, Err)
    }

    /// Makes checkpoints back to back until the writer's `sync` has returned, so that one of them overlaps
    /// with the moment at which it moves data between files.
    fn copy_until_synced(&self, reader: &AnyReader, writer: &Writer) -> Fallible<VecDeque<Copied>> {
        let mut copies = VecDeque::new();
        for number in 0..COPIES_BESIDE_SYNC {
            let is_last = writer.has_synced.load(Ordering::SeqCst);
            let returned = writer.applied.load(Ordering::SeqCst);
            let directory = self.path(&format!("copy-{returned}-{number}"));
            tree::create_directory(&directory)?;
            call(|| "`checkpoint`".into(), || self.subject.kind.checkpoint(reader, &directory))?;
            // The copy may be one batch ahead of `applied`, if that batch has committed but its call has not
            // returned yet.
            let possible = returned..=writer.applied.load(Ordering::SeqCst) + WRITER_LENGTH;
            copies.push_back(Copied { directory, possible });
            if copies.len() > EXAMINED_COPIES
                && let Some(oldest) = copies.pop_front()
            {
                tree::remove(&oldest.directory)?;
            }
            if is_last {
                break;
            }
        }
        Ok(copies)
    }

    fn compare(&self, instance: &Instance, reference: &Instance, rule: &str) -> Fallible {
        let dump = |instance: &Instance| call(|| "`dump`".into(), || (self.dump)(&instance.opened.reader));
        let found = dump(instance)?;
        let expected = dump(reference)?;
        if found == expected {
            return Ok(());
        }
        let equal = found.lines().zip(expected.lines()).take_while(|(one, other)| one == other).count();
        let [found, expected] = [&found, &expected].map(|text| text.lines().nth(equal).unwrap_or_default());
        let applied = instance.applied;
        let line = equal + 1;
        Err(format!("{rule}, the stamp names {applied} commands, but line {line} of the dump is {found:?}, and not {expected:?}").into())
    }

    fn create(&self, name: &str) -> Fallible<Instance> {
        tree::create_directory(&self.path(name))?;
        self.subject.open(&self.path(name))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.parent.directory.join(name)
    }
}

/// The result of a checkpoint.
struct Copied {
    directory: PathBuf,
    /// How many commands the copy may validly contain.
    possible: RangeInclusive<u64>,
}

/// The reference databases that copies are compared with. We need two, because each copy is compared before
/// and after further commands, and a database cannot be rolled back for the next copy.
struct References {
    at_copy: Instance,
    /// Runs ahead of `at_copy` by the commands that we apply to each copy.
    ahead: Instance,
    /// All responses of `ahead`.
    responses: Vec<Response>,
}

/// The state of the thread that calls `sync` once and then applies batches, while we make checkpoints.
#[derive(Default)]
struct Writer {
    applied: AtomicU64,
    has_synced: AtomicBool,
    is_stopped: AtomicBool,
    failure: Monitor<Option<Box<dyn core::error::Error + Send + Sync>>>,
}

impl Writer {
    fn run(&self, instance: &mut Instance, next_batch: NextBatch) {
        let mut outcome = instance.sync();
        self.has_synced.store(true, Ordering::SeqCst);
        while outcome.is_ok() && !self.is_stopped.load(Ordering::SeqCst) {
            outcome = next_batch(instance, WRITER_LENGTH).map(drop);
            self.applied.store(instance.applied, Ordering::SeqCst);
        }
        self.failure.change(|failure| *failure = outcome.err());
    }
}

/// The child process: applies batches until it kills itself at a random moment. If the parent did the
/// killing, on a busy machine the signal would come late, and always at the end of the child's time slice.
fn apply_until_killed(mut subject: Subject, directory: &Path) -> Fallible {
    let commands: Vec<Encoded> =
        wire::decode_with_checksum(&read_file(&directory.join(COMMANDS))?, COMMANDS.as_bytes())?;
    subject.commands = commands.into();
    let mut instance = subject.open(&directory.join(KILLED))?;
    instance.apply(1)?;
    instance.sync()?;

    // Estimate the time of a batch as the fastest of three, because a stall of the machine may lengthen any
    // one of them.
    let mut batch_time = Duration::MAX;
    for _ in 0..3 {
        let stopwatch = Stopwatch::start();
        instance.apply(2)?;
        batch_time = batch_time.min(stopwatch.elapsed());
    }
    let thousandths = u32::try_from(random() % 1000)?;
    let delay = batch_time * BATCHES_UNTIL_KILL * thousandths / 1000;
    spawn_thread("killer".into(), move || {
        block_thread(delay);
        kill_self()
    })?;
    loop {
        instance.apply(2)?;
    }
}
