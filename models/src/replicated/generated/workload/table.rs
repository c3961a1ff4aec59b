//! The sessions without a cluster: any operations in any order, with snapshots in between.

use quorate::id::NodeId;
use quorate::internal::replicated::{SessionTable, TableReply};
use quorate::raft::Index;
use quorate::replicated::{CommandNumber, Encoded, Operation, Rules, SessionId};

use super::reference::{Outcome, Reference};
use super::tally::{Command, Tally};
use super::{Dice, options};
use crate::generated::generator::Run;

const TABLES: u64 = 4;
const ENTRIES: u64 = 300;

pub(super) fn run(run: &mut Run) {
    let mut dice = run.dice();
    for _ in 0..TABLES {
        let mut table = SessionTable::new(Tally::default());
        let mut reference = Reference::default();
        for index in (1..=ENTRIES).map(Index) {
            run.count_events(1);
            let operation = operation(index, &reference, &mut dice);
            let outcome = match table.apply(index, operation.clone()) {
                TableReply::Written(response) => Outcome::Written(response),
                TableReply::Opened(session) => Outcome::Opened(session),
                TableReply::Failed(cause) => Outcome::Failed(cause),
                TableReply::Done => Outcome::Done,
            };
            assert_eq!(outcome, reference.apply(index, &operation), "{index}: {operation:?}");
            if dice.one_in(12) {
                let parts = table.snapshot();
                table = SessionTable::new(Tally::default());
                assert!(parts.iter().all(|part| table.restore(part)), "the snapshot at {index} is restored");
            }
            let state = table.application();
            assert_eq!((state.summary, state.version), (reference.summary, reference.version), "{index}");
        }
    }
}

fn operation(index: Index, reference: &Reference, dice: &mut Dice) -> Operation {
    // The first id may belong to a session that has ended.
    let mut sessions = vec![(SessionId(reference.id_offset + dice.below(index.0)), 0)];
    sessions.extend(reference.sessions.iter().map(|(id, session)| (*id, session.acknowledged)));
    let (session, acknowledged) = dice.pick(&sessions);

    let mut rules = Rules::default();
    rules.level = dice.pick(&[1, 1, 2, 3]);
    rules.max_response_bytes = dice.below(150);
    rules.max_session_bytes = dice.below(80);
    match dice.below(40) {
        0..5 => Operation::Open { node: NodeId(1), limits: options::session_limits(dice) },
        5 => Operation::Close(session),
        6..10 if reference.rules.level > 0 => Operation::Release(session),
        10..15 => Operation::Advance { elapsed_ms: dice.pick(&[1, 99, 100, 200, 700]) },
        15 => Operation::SetVersion(dice.pick(&[0, 1])),
        16 if rules.level >= 2 => Operation::Upgrade { rules, id_offset: dice.below(1 << 52) },
        16 => Operation::SetRules(rules),
        _ => {
            let number = (acknowledged + dice.below(5)).saturating_sub(1);
            let acknowledged = dice.pick(&[0, 0, acknowledged, acknowledged, acknowledged + 1, number]);
            let command = Encoded::new(&Command::random(index.0, dice)).unwrap();
            Operation::Write { command, number: Some(CommandNumber { session, number, acknowledged }) }
        }
    }
}
