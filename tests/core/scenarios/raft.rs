//! Scripts for Raft: n1, n2 and n3 vote. The first line of a script may have options:
//!
//! | option | meaning |
//! |---|---|
//! | `led` | n1 leads in term 1, and all nodes have its first entry |
//! | `n1=(1,1,2)` | n1 begins with entries of these terms |
//! | `term=7` | the term in which all nodes begin |
//! | `pre-vote`, `check-quorum`, `lease` | switches these on |
//! | `voters=2` | another number of voters |
//! | `joiner` | one more node, which has no vote yet |
//! | `new` | all stores are new |
//! | `uncommitted=2`, `window=1`, `append=1` | `max_uncommitted_entries`, `max_inflight_messages`, `max_append_entries` |

use std::collections::BTreeMap;
use std::sync::Arc;

use datadriven::TestCase;
use quorate::Run;
use quorate::durable::{Image, Record};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Machine, RecordOf};
use quorate::raft::{
    Cell, Config, Entry, EntryPayload, Fate, HARD_STATE, Index, LOG, Member, MemberChange, Membership,
    Message, Notice, Outcome, Position, Raft, Request, Status, StoreId, Term, Timer,
};
use quorate::testing::DiskOf;

use crate::runner::{ScriptedProtocol, parse_node};

type Node = Raft<u32>;

pub struct Script {
    members: BTreeMap<NodeId, Member>,
    /// The terms of the entries that each node begins with.
    logs: BTreeMap<NodeId, Vec<u64>>,
    term: u64,
    is_led: bool,
    has_new_stores: bool,
}

pub fn protocol(case: &TestCase) -> Script {
    let number = |name: &str| case.args.get(name).map(|values| parse(&values[0]));
    let has = |name: &str| case.args.contains_key(name);
    let voters = number("voters").unwrap_or(3);
    let mut config = Config::new(ClusterId(1), (1..=voters).map(NodeId));
    (config.pre_vote, config.check_quorum) = (has("pre-vote"), has("check-quorum"));
    config.max_uncommitted_entries = number("uncommitted").map_or(1024, to_usize);
    config.max_inflight_messages = number("window").map_or(256, to_usize);
    config.max_append_entries = number("append").map_or(1024, to_usize);
    config.trailing_entries = 0;
    if has("lease") {
        config.lease = config.election_timeout.min;
    }
    let mut joiner = config.clone();
    joiner.voters.clear();
    let (config, joiner) = (Arc::new(config), Arc::new(joiner));
    let mut members: BTreeMap<NodeId, Member> =
        config.voters.iter().map(|me| (*me, Member { me: *me, config: config.clone() })).collect();
    if has("joiner") {
        let me = NodeId(voters + 1);
        members.insert(me, Member { me, config: joiner });
    }
    let terms =
        |me: &NodeId| case.args.get(&me.to_string()).map(|terms| terms.iter().map(|term| parse(term)));
    let logs = members.keys().filter_map(|me| Some((*me, terms(me)?.collect()))).collect();
    Script {
        members,
        logs,
        term: number("term").unwrap_or(0),
        is_led: has("led"),
        has_new_stores: has("new"),
    }
}

fn parse(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("{word} is not a number"))
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

impl ScriptedProtocol for Script {
    type Machine = Node;

    fn nodes(&self) -> Vec<(NodeId, Member)> {
        self.members.iter().map(|(me, member)| (*me, member.clone())).collect()
    }

    fn disk(&self, node: NodeId) -> DiskOf<Node> {
        let mut disk = Image::default();
        if self.has_new_stores {
            return disk;
        }
        let terms = self.logs.get(&node).map_or(&[][..], Vec::as_slice);
        let value = Cell::HardState { term: Term(self.term), vote: None };
        let hard_state = (self.term > 0).then_some(Record::Put { cell: HARD_STATE, value });
        let entries = (1..).zip(terms).map(|(index, term)| {
            let payload = EntryPayload::Command(u32::try_from(*term * 100 + index).unwrap());
            Record::append(LOG, index, Entry { term: Term(*term), payload })
        });
        let first = self.members[&node].registered_records();
        for record in first.into_iter().chain(hard_state).chain(entries) {
            disk.apply(record).unwrap();
        }
        disk
    }

    fn prologue(&self) -> &'static [&'static str] {
        if self.is_led { &["n1 expires election", "deliver"] } else { &[] }
    }

    /// `proposes 1 2`, `saves chunk 0 up to 3`, `saves last chunk 1 up to 3`, `reads chunk 0 up to 3`, `has restored 3`, `adds n4`, `promotes n4`,
    /// `promotes n4 for n3`, `removes n3`, `reads`, `transfers to n2`.
    fn request(&self, _: NodeId, words: &[&str]) -> Request<u32> {
        let id = RequestId(1);
        let changes = |change| Request::ChangeMembers { id, changes: vec![change] };
        match *words {
            ["proposes", ref commands @ ..] => {
                let commands = commands.iter().map(|word| u32::try_from(parse(word)).unwrap()).collect();
                Request::Propose { id, commands }
            }
            ["saves", ref last @ .., "chunk", chunk, "up", "to", index] => {
                let (index, chunk, data) = (Index(parse(index)), parse(chunk), Run::one(7));
                Request::SaveSnapshot { id, index, chunk, data, is_last: *last == ["last"] }
            }
            ["reads", "chunk", chunk, "up", "to", index] => {
                Request::ReadSnapshot { id, index: Index(parse(index)), chunk: parse(chunk) }
            }
            ["reads"] => Request::Read { id },
            ["transfers", "to", node] => Request::TransferLeadership { id, to: parse_node(node) },
            ["has", "restored", index] => Request::Restored { index: Index(parse(index)) },
            ["adds", node] => {
                let node = parse_node(node);
                changes(MemberChange::Add { node, store: StoreId::default(), address: Run::EMPTY })
            }
            ["promotes", node] => changes(MemberChange::Promote { node: parse_node(node), replaces: None }),
            ["promotes", node, "for", replaced] => {
                let replaces = Some(parse_node(replaced));
                changes(MemberChange::Promote { node: parse_node(node), replaces })
            }
            ["removes", node] => changes(MemberChange::Remove { node: parse_node(node) }),
            _ => panic!("unknown request `{}`", words.join(" ")),
        }
    }

    fn timer(&self, _: NodeId, words: &[&str]) -> Timer {
        match *words {
            ["election"] => Timer::Election,
            ["heartbeat"] => Timer::Heartbeat,
            ["probe"] => Timer::Probe,
            ["disk"] => Timer::Disk,
            ["read"] => Timer::Read,
            ["transfer"] => Timer::Transfer,
            _ => panic!(
                "`{}` is not a timer: use election, heartbeat, probe, disk, read or transfer",
                words.join(" ")
            ),
        }
    }

    fn message(&self, message: &<Node as Machine>::Message) -> String {
        let answer = |granted: bool| if granted { "granted" } else { "refused" };
        match message {
            Message::PreVote { term, last } => {
                format!("would you vote in {term}? my last entry is {}", at(*last))
            }
            Message::PreVoteReply { term, granted } => format!("pre-vote {}, {term}", answer(*granted)),
            Message::RequestVote { term, last, .. } => {
                format!("request vote {term}, last entry {}", at(*last))
            }
            Message::RequestVoteReply { term, granted, .. } => format!("vote {}, {term}", answer(*granted)),
            Message::AppendEntries { term, prev, entries, commit, .. } => {
                let what =
                    if entries.is_empty() { "nothing".to_owned() } else { list(entries, prev.index.0 + 1) };
                format!("append {term} after {}: {what}; commit {commit}", at(*prev))
            }
            Message::AppendEntriesReply { term, outcome, .. } => match outcome {
                Outcome::Matched(index) => format!("acknowledge {term} up to {index}"),
                Outcome::Conflict { at: index, hint } => {
                    format!("lack {index} of {term}, try after {}", at(*hint))
                }
                Outcome::Lost { hint } => format!("lost entries of {term}, try after {}", at(*hint)),
                Outcome::Stale => format!("your term has passed, it is {term}"),
                Outcome::Chunk { next, .. } => format!("send chunk {next}"),
                other => format!("{other:?}"),
            },
            Message::Commit { committed, .. } => format!("commit up to {}", at(*committed)),
            Message::Heartbeat { term, acknowledged, commit, .. } => {
                format!("heartbeat {term}, you have {}; commit {commit}", at(*acknowledged))
            }
            Message::ReadIndex { batch, .. } => {
                format!("confirm reads {}.{}", batch.incarnation, batch.number)
            }
            Message::ReadIndexReply { batch, index, .. } => {
                format!("reads {}.{} need {index}", batch.incarnation, batch.number)
            }
            Message::TimeoutNow { term } => format!("replace me as leader of {term}"),
            Message::HeartbeatReply { term, promise, .. } if !promise.is_zero() => {
                format!("heartbeat answered, {term}; no election for {promise:?}")
            }
            Message::HeartbeatReply { term, .. } => format!("heartbeat answered, {term}"),
            Message::InstallSnapshot { chunk, .. } => {
                let what = if chunk.data.is_some() { "chunk" } else { "do you have chunk" };
                format!("snapshot up to {}: {what} {}", at(chunk.snapshot.last), chunk.number)
            }
            Message::Register { .. } => "register my store".to_owned(),
            Message::RegisterReply { rejected: None, .. } => "your store is recorded".to_owned(),
            other => format!("{other:?}"),
        }
    }

    fn notice(&self, notice: &Notice<u32>) -> String {
        match notice {
            Notice::Accepted { index, term, .. } => format!("accepted at {index}, {term}"),
            Notice::Refused { reason, .. } => format!("refused: {reason}"),
            Notice::Committed { first, entries } => format!("committed {}", list(entries, first.0)),
            Notice::LeaderChanged { term, leader: Some(leader) } => format!("{leader} leads {term}"),
            Notice::LeaderChanged { term, leader: None } => format!("{term} has no leader yet"),
            Notice::ReadReady { index, .. } => format!("read at {index}"),
            Notice::Settled { outcome, .. } => match outcome {
                Fate::Committed { index } => format!("the request is committed at {index}"),
                Fate::Partial { index, commands } => {
                    format!("{commands} commands are committed from {index}")
                }
                Fate::Lost => "the request is lost".to_owned(),
                Fate::Unknown => "the fate of the request is unknown".to_owned(),
            },
            Notice::Transferred { .. } => "the leadership is transferred".to_owned(),
            Notice::SnapshotSaved { .. } => "a chunk of the snapshot is saved".to_owned(),
            Notice::SnapshotChunk { data, .. } => format!("a chunk with {} byte", data.len()),
            Notice::Restore { snapshot } => format!("restore the snapshot up to {}", at(snapshot.last)),
            Notice::MembersChanged { members } => format!("members: {}", names(members)),
            other => format!("{other:?}"),
        }
    }

    fn record(&self, record: &RecordOf<Node>) -> Option<String> {
        Some(match record {
            Record::Put { value: Cell::HardState { term, vote: Some(vote) }, .. } => {
                format!("{term}, vote for {vote}")
            }
            Record::Put { value: Cell::HardState { term, vote: None }, .. } => term.to_string(),
            Record::Put { value: Cell::Stores(stores), .. } => {
                let known: Vec<String> = stores.ids.keys().map(ToString::to_string).collect();
                format!("the stores of {}", known.join(", "))
            }
            Record::Put { value: Cell::Snapshot { snapshot, log_start, .. }, .. } => {
                format!(
                    "the snapshot up to {} counts, the log begins after {}",
                    at(snapshot.last),
                    log_start.index
                )
            }
            Record::Put { value: Cell::Receiving(snapshot), .. } => {
                format!("a snapshot up to {} begins to arrive", at(snapshot.last))
            }
            Record::Put { value: Cell::Incarnation(number), .. } => format!("incarnation {number}"),
            Record::Put { value: Cell::Promise(duration), .. } => format!("promises last {duration:?}"),
            Record::Append { log: LOG, index, entries } => list(entries, *index),
            Record::Append { index, .. } => format!("chunk {}", index - 1),
            Record::Truncate { log: LOG, from } => format!("no entries from i{from} on"),
            Record::Discard { upto, .. } => format!("no entries up to i{upto}"),
            _ => return None,
        })
    }
}

fn at(position: Position) -> String {
    if position.index.0 == 0 { "none".to_owned() } else { format!("{} of {}", position.index, position.term) }
}

/// Entries with their indices, the first at `first`. Terms are shown where they change.
fn list(entries: &[Entry<u32>], first: u64) -> String {
    let shown = (first..).zip(entries).map(|(index, entry)| {
        let content = match &entry.payload {
            EntryPayload::Noop => "no command".to_owned(),
            EntryPayload::Command(command) => command.to_string(),
            EntryPayload::Members(members) => format!("members {}", names(members)),
            other => format!("{other:?}"),
        };
        format!("i{index} {} {content}", entry.term)
    });
    shown.collect::<Vec<_>>().join(", ")
}

fn names(members: &Membership) -> String {
    let name = |status: Status| match status {
        Status::Voter => String::new(),
        Status::Promoting { .. } => " (learns, then votes)".to_owned(),
        other => format!(" ({})", format!("{other:?}").to_lowercase()),
    };
    let shown = members.members().iter().map(|member| format!("{}{}", member.node, name(member.status)));
    shown.collect::<Vec<_>>().join(", ")
}
