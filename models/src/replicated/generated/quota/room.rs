//! One node, the *subject*, receives drawn reports of its own disk and of its peers. A reference predicts each of its decisions.
//!
//! The reports of the subject are lost. So its peers never compact their logs, and the reference reads the size of each entry there.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::Payload;
use quorate::id::{NodeId, RequestId};
use quorate::internal::replicated::{Condition, set_allowance};
use quorate::raft::{Cell, EntryPayload, Index, LOG, SNAPSHOT};
use quorate::replicated::{Cause, Error, Message, Timer};
use quorate_check::simulate::to_usize;

use super::super::group::{ENTRY_BYTES, Event, Group, INTERVAL, LEADER, SECOND, THIRD};
use super::super::{Command, Entry, Notice, RaftMessage, Request};
use crate::generated::dice::Dice;
use crate::generated::generator::Run;

pub(super) const REFUSED: &str = "the disk of a peer refuses a write";
pub(super) const DECLINED: &str = "a full follower declines entries";
pub(super) const COMPACTED: &str = "a node without room saves a snapshot after a command";

const CHUNK_BYTES: u64 = 512;
/// More room than this is not reported.
const AMPLE_BYTES: u64 = 1 << 30;
const OPERATIONS: u64 = 50;

struct Subject<'a> {
    run: &'a mut Run,
    group: Group,
    node: NodeId,
    largest_command: u64,
    /// The latest report of the disk, and the limits of the configuration and of the host.
    used: u64,
    free: u64,
    max_disk_bytes: u64,
    allowed_room: u64,
    allowed_log_percent: u64,
    /// The room of each peer, and the interval in which it was reported.
    peers: BTreeMap<NodeId, (u64, u64)>,
    interval: u64,
    /// The room that the subject has reported last.
    reported: u64,
    /// The bytes of each unanswered write.
    pending: BTreeMap<RequestId, u64>,
    /// The bytes that it has accepted from its leader, and no report of its disk has shown.
    unmeasured: u64,
    /// The bytes of the snapshots that it has saved since the latest report.
    new_chunks: u64,
    declined_in: Option<u64>,
    /// The successive intervals in which it alone has lacked room.
    short_intervals: u64,
    saves: Saves,
}

/// The early snapshots of the subject.
struct Saves {
    last: Index,
    bytes: u64,
    /// The writes in the latest one, and its interval. `None` before the first.
    writes: Option<u64>,
    interval: u64,
    pause: u64,
}

pub(super) fn run(run: &mut Run) {
    let mut dice = run.dice();
    let largest_command = dice.pick(&[400, 400, 40_000]);
    let max_disk_bytes = dice.pick(&[u64::MAX, u64::MAX, largest_command * 12]);
    let mut group = Group::new(&mut dice, 3, &|config| {
        config.raft.max_command_bytes = to_usize(largest_command);
        config.max_calls_per_step = 10_000;
        config.max_response_bytes = 0;
    });
    let node = dice.pick(&[LEADER, SECOND]);
    if node == SECOND {
        group.restart_with(node, &|config| config.max_disk_bytes = max_disk_bytes);
    }
    group.lose(|_, message| matches!(message, Message::Room(_)));
    let mut subject = Subject {
        run,
        group,
        node,
        largest_command,
        used: 0,
        free: 1 << 40,
        max_disk_bytes: if node == SECOND { max_disk_bytes } else { u64::MAX },
        allowed_room: u64::MAX,
        allowed_log_percent: 100,
        peers: BTreeMap::new(),
        interval: 0,
        reported: AMPLE_BYTES,
        pending: BTreeMap::new(),
        unmeasured: 0,
        new_chunks: 0,
        declined_in: None,
        short_intervals: 0,
        saves: Saves { last: Index(0), bytes: 0, writes: None, interval: 0, pause: 1 },
    };
    subject.report_disk(0, 1 << 40);
    subject.run_for(INTERVAL);
    (0..OPERATIONS).for_each(|_| subject.operate(&mut dice));
    subject.run.count_events(OPERATIONS);

    // With room again, the subject follows and accepts deletions.
    subject.report_disk(0, 1 << 40);
    subject.run_for(INTERVAL * 5);
    if subject.max_disk_bytes == u64::MAX {
        subject.group.write(node, Command::default());
    }
}

/// Operations.
impl Subject<'_> {
    fn operate(&mut self, dice: &mut Dice) {
        let unit = self.largest_command;
        match dice.below(16) {
            0 | 1 => {
                let capacity = dice.pick(&[unit * 2, unit * 6, unit * 20, unit * 20, 1 << 31, 1 << 40]);
                let limits =
                    [capacity / 64, capacity / 32, capacity / 16 + unit, capacity / 2, capacity, capacity];
                let free = (dice.pick(&limits) + dice.below(3)).saturating_sub(1).min(capacity);
                self.report_disk(capacity - free, free);
            }
            2..5 => {
                let from = dice.pick(&[if self.node == LEADER { SECOND } else { LEADER }, THIRD]);
                let room = dice.pick(&[0, unit / 2, unit - 1, unit, unit * 2 - 1, unit * 2, AMPLE_BYTES]);
                self.peers.insert(from, (room, self.interval));
                self.step(&mut |group, node| group.cluster.deliver_to(node, from, Message::Room(room)));
            }
            5 => {
                self.allowed_room = dice.pick(&[u64::MAX, u64::MAX, unit, unit * 3]);
                self.allowed_log_percent = dice.pick(&[100, 50, 10]);
                let replica = &mut self.group.cluster.node_mut(self.node).machine;
                set_allowance(replica, self.allowed_room, u64::MAX, self.allowed_log_percent);
                self.report_disk(self.used, self.free);
            }
            6..9 => self.run_for(INTERVAL),
            9..12 => {
                // Another node admits this write.
                let size = to_usize(dice.pick(&[20, unit / 2, unit]));
                let command = Command { seals: dice.one_in(8), ..Command::of_size(size) };
                self.group.submit(THIRD, command);
                self.run_for(Duration::ZERO);
            }
            _ => {
                (0..dice.roll(1..=3)).for_each(|_| self.write(dice));
                self.run_for(Duration::ZERO);
            }
        }
    }

    fn report_disk(&mut self, used: u64, free: u64) {
        self.unmeasured = self.unmeasured.saturating_sub(used.saturating_sub(self.used + self.new_chunks));
        self.new_chunks = 0;
        self.used = used;
        self.free = free;
        let request = Request::DiskSpace { used_bytes: used, free_bytes: free };
        self.step(&mut |group, node| group.cluster.request(node, request.clone()));
    }

    fn write(&mut self, dice: &mut Dice) {
        let pending = self.pending.values().sum::<u64>();
        let room = self.admitted_room();
        let wanted = dice.pick(&[20, room, room + 1, (room / 3).saturating_sub(pending), room / 3 + 1]);
        let size = to_usize(wanted.clamp(20, self.largest_command));
        let command = if dice.one_in(4) { Command::default() } else { Command::of_size(size) };
        let bytes = command.size() as u64;
        let may_grow = !command.padding.is_empty();
        let fits = if may_grow { bytes <= room } else { self.free >= bytes + pending + self.reserve() / 16 };
        let is_full = self.is_declining() || !fits;
        // All three members may admit writes at the same time.
        let exceeds_share = may_grow && pending > 0 && (pending + bytes) * 3 > room;

        let id = self.group.submit(self.node, command);
        match self.group.answer(self.node, id) {
            Some(Err(Error::NotApplied(Cause::DiskFull(node)))) if is_full && node == self.node => {
                assert!(
                    self.is_declining() || !may_grow || self.own_room() == room,
                    "another disk is smaller"
                );
            }
            Some(Err(Error::NotApplied(Cause::DiskFull(node)))) if is_full && may_grow => {
                assert_eq!(self.room_of(node), Some(room), "the refusal names the disk that limits");
                self.run.reach(REFUSED);
            }
            Some(Err(Error::NotApplied(Cause::Full))) if !is_full && exceeds_share => {}
            None if !is_full && !exceeds_share => _ = self.pending.insert(id, bytes),
            other => panic!("{other:?} answers {bytes} bytes, with {pending} pending and room for {room}"),
        }
        self.step(&mut |_, _| {});
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.group.cluster.now.after(duration);
        while let Some(event) = self.group.next_event(end) {
            let (Event::Arrival((_, node, _)) | Event::Expiry(node, _)) = event;
            if node != self.node {
                self.group.perform(event);
                continue;
            }
            let is_interval = matches!(event, Event::Expiry(_, Timer::Clock));
            let must_report = is_interval && self.begin_interval();
            let declines = self.declines(&event);
            // The reply to an earlier append may still be on its way.
            let earlier_replies = self.replies_in_flight();
            let mut event = Some(event);
            let sent =
                self.step(&mut |group, _| event.take().into_iter().for_each(|event| group.perform(event)));
            let has_replied = self.replies_in_flight() > earlier_replies;
            assert!(declines != Some(has_replied), "the append must be declined: {declines:?}");
            let has_reported = sent.iter().any(|message| matches!(message, Message::Room(_)));
            assert!(
                !must_report || has_reported,
                "the room is reported in each interval while a disk is short"
            );
        }
    }

    fn replies_in_flight(&self) -> usize {
        let own = self.group.cluster.network.iter().filter(|(from, ..)| *from == self.node);
        own.filter(|(.., it)| matches!(it, Message::Raft(RaftMessage::AppendEntriesReply { .. }))).count()
    }

    /// Lets the subject take a step, judges it, and returns its messages.
    fn step(&mut self, act: &mut dyn FnMut(&mut Group, NodeId)) -> Vec<Message> {
        act(&mut self.group, self.node);
        let own = self.group.cluster.network.iter().filter(|(from, ..)| *from == self.node);
        let sent: Vec<_> = own.map(|(.., message)| message.clone()).collect();
        for id in self.group.cluster.take_notices(self.node).iter().filter_map(Notice::request) {
            self.pending.remove(&id);
        }
        self.check_snapshot();
        self.check_room(&sent);
        sent
    }
}

/// The reference.
impl Subject<'_> {
    fn capacity(&self) -> u64 {
        (self.used + self.free).min(self.max_disk_bytes)
    }

    fn reserve(&self) -> u64 {
        (self.capacity() / 4).min(256 << 20)
    }

    fn log_bytes(&self) -> u64 {
        let applied = self.saves.last.0 + 1..=self.group.replica(self.node).applied().0;
        // The leader has each committed entry, and only the subject compacts its log.
        let logs = [THIRD, if self.node == LEADER { SECOND } else { LEADER }]
            .map(|node| self.group.cluster.disk(node));
        let entry =
            |index| logs.iter().find_map(|disk| disk.entry(LOG, index)).expect("a peer has the entry");
        applied.map(|index| command_bytes(entry(index)) + ENTRY_BYTES).sum()
    }

    /// The bytes for the snapshot and the log, for the next snapshot, for the archive, and for the reserve.
    fn needed_bytes(&self) -> u64 {
        let summary = self.group.replica(self.node).state().summary;
        2 * (self.saves.bytes + self.log_bytes()) + summary.page_bytes + summary.pages * 32 + self.reserve()
    }

    fn own_room(&self) -> u64 {
        let room = self.capacity().saturating_sub(self.needed_bytes()) / 2;
        room.min(self.free.saturating_sub(self.reserve() / 4)).min(self.allowed_room)
    }

    fn room_of(&self, peer: NodeId) -> Option<u64> {
        self.peers.get(&peer).filter(|(_, interval)| self.interval <= interval + 3).map(|(room, _)| *room)
    }

    fn peer_rooms(&self) -> impl Iterator<Item = u64> {
        self.peers.keys().filter_map(|peer| self.room_of(*peer))
    }

    /// A command must fit here, at the leader, and at a quorum.
    fn admitted_room(&self) -> u64 {
        let of_leader = self.group.raft(self.node).leader().and_then(|leader| self.room_of(leader));
        [of_leader, self.peer_rooms().max()].into_iter().flatten().fold(self.own_room(), u64::min)
    }

    fn is_declining(&self) -> bool {
        self.declined_in.is_some_and(|interval| self.interval < interval + 3)
    }

    /// Returns whether the subject must report its room.
    fn begin_interval(&mut self) -> bool {
        let room = if self.is_declining() { 0 } else { self.own_room() };
        let with_room = self.peer_rooms().filter(|room| *room >= self.largest_command * 2).count();
        let is_short = room < self.largest_command && with_room == 2;
        let must_answer = room >= AMPLE_BYTES && self.peer_rooms().any(|room| room < AMPLE_BYTES);
        self.short_intervals = if is_short { self.short_intervals + 1 } else { 0 };
        self.interval += 1;
        self.unmeasured /= 2;
        self.new_chunks /= 2;
        must_answer || self.reported < AMPLE_BYTES
    }

    /// Whether the subject drops an append of its leader. `None` for other events.
    fn declines(&mut self, event: &Event) -> Option<bool> {
        let Event::Arrival((_, _, Message::Raft(RaftMessage::AppendEntries { entries, .. }))) = event else {
            return None;
        };
        if self.group.raft(self.node).is_leader() {
            return None;
        }
        if self.declined_in.is_some_and(|interval| self.interval < interval + 2) {
            return Some(true);
        }
        let bytes: u64 = entries.iter().map(command_bytes).sum();
        let overflows = bytes > 0
            && bytes + self.unmeasured + self.new_chunks
                > self.free.saturating_sub(self.reserve() / 32).max(4096);
        let is_overdrawn =
            self.needed_bytes() - self.reserve() / 2 > self.capacity() || self.free <= self.reserve() / 8;
        let is_dispensable = self.peer_rooms().filter(|room| *room >= self.largest_command).count() == 2;
        let declines = overflows || (!entries.is_empty() && is_overdrawn && is_dispensable);
        if declines {
            self.declined_in = Some(self.interval);
            self.run.reach(DECLINED);
        } else if self.free < AMPLE_BYTES {
            self.unmeasured += bytes;
        }
        Some(declines)
    }

    fn check_snapshot(&mut self) {
        let replica = self.group.replica(self.node);
        let room = self.own_room();
        let log_bytes = self.log_bytes();
        let writes = replica.state().summary.writes;
        if room >= self.largest_command {
            self.saves.pause = 1;
        }
        let Saves { interval, pause, bytes, .. } = self.saves;
        let may_free = room < self.largest_command
            && self.saves.writes != Some(writes)
            && self.interval >= interval + pause;
        let host_limit = ((bytes + log_bytes) * self.allowed_log_percent / 100).max(64 << 10);
        let is_due = may_free || log_bytes > room.max(self.reserve() / 16).min(host_limit);
        let has_room = self.free >= self.unmeasured + self.new_chunks + CHUNK_BYTES + self.reserve() / 8;
        let saves = is_due && log_bytes > 0 && has_room;
        let last = if saves { replica.applied() } else { self.saves.last };
        assert_eq!(
            replica.status().snapshot,
            last,
            "the snapshot, with room for {room} and a log of {log_bytes}"
        );
        if !saves {
            return;
        }
        let bytes = replica.raft().snapshot().map_or(0, |snapshot| snapshot.chunks * CHUNK_BYTES);
        if self.free < AMPLE_BYTES {
            self.new_chunks += self.saved_bytes();
        }
        let pause = if may_free { (pause * 2).min(32) } else { pause };
        self.saves = Saves { last, bytes, writes: Some(writes), interval: self.interval, pause };
        if may_free {
            self.run.reach(COMPACTED);
        }
        if self.own_room() >= self.largest_command {
            self.saves.pause = 1;
        }
    }

    /// The data in the chunks of the stored snapshot.
    fn saved_bytes(&self) -> u64 {
        let disk = self.group.cluster.disk(self.node);
        let Some(Cell::Snapshot { chunks, .. }) = disk.get(SNAPSHOT) else { return 0 };
        let bytes = |(_, entry): (u64, &Entry)| match &entry.payload {
            EntryPayload::Chunk(chunk) => chunk.data.len() as u64,
            _ => 0,
        };
        disk.log(*chunks).map(bytes).sum()
    }

    fn check_room(&mut self, sent: &[Message]) {
        let own = self.own_room();
        let least = self.peer_rooms().filter(|room| *room < AMPLE_BYTES).fold(own, u64::min);
        assert_eq!(self.group.replica(self.node).room().map(|(_, room)| room), Some(least), "the least room");
        let last_report =
            sent.iter().rev().find_map(|it| if let Message::Room(room) = it { Some(*room) } else { None });
        self.reported = last_report.unwrap_or(self.reported);
        let shown = if self.is_declining() { 0 } else { own.min(AMPLE_BYTES) };
        assert!(
            shown.abs_diff(self.reported) <= self.reported / 8,
            "{} is reported for {shown}",
            self.reported
        );

        let vitals = self.group.vitals(self.node);
        let is_outgrown = self.is_declining() || self.short_intervals >= 2;
        assert_eq!(
            vitals.condition == Condition::DiskFull,
            is_outgrown,
            "the health is {:?}",
            vitals.condition
        );
        let admitted = self.admitted_room().min(AMPLE_BYTES);
        assert_eq!(vitals.room_bytes.map(|room| room.min(AMPLE_BYTES)), Some(admitted), "the admitted room");
    }
}

fn command_bytes(entry: &Entry) -> u64 {
    entry.command().map_or(0, Payload::size_bytes) as u64
}
