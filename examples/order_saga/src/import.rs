//! Imports a directory that has a table of orders and the store of a `saga::Orchestrator`.
//!
//! Each order becomes a saga with the same number, which skips the steps whose outcome is known. An interrupted import is
//! repeated: the tokens make that harmless.

use std::error::Error;
use std::path::Path;

use quorate::driver::StoreReader;
use quorate::driver::sagas::{Failure, Saga, Sagas};
use quorate::durable::Recover;
use quorate::id::{ClusterId, NodeId};
use quorate::saga::{Cause, Config, Member, Orchestrator, StepSet};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::node::ORDER_TABLE;
use crate::orders::Placed;
use crate::shop::{Order, Task};

/// Token, order and end. The end is empty while the order is open.
type Row<'a> = (&'a str, (u8, u8, u8, u32, u64), &'a str);

/// How far an order was at its import.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Imported {
    /// These steps were done.
    Running(StepSet),
    Compensating(Cause),
    Ended(String),
}

impl Imported {
    /// The outcome of a call, if no service needs to be asked.
    pub(crate) fn outcome(&self, action: &str, task: Task) -> Option<Result<(), Failure>> {
        match (self, action) {
            (Self::Running(done), "do") => done.contains(task.step()).then_some(Ok(())),
            (Self::Compensating(_), "do") if task == Task::Capture => Some(Err(Failure::refused("imported"))),
            (Self::Compensating(_), "do") | (Self::Ended(_), _) => Some(Ok(())),
            _ => None,
        }
    }

    pub(crate) const fn has_reached_pivot(&self) -> bool {
        matches!(self, Self::Running(done) if done.is_superset(StepSet::first(2)))
    }
}

pub(crate) fn run(dir: &Path, sagas: &Sagas, saga: &Saga<Placed>) -> Result<(), String> {
    let imported = if dir.join(ORDER_TABLE).exists() { import(dir, sagas, saga) } else { Ok(()) };
    imported.map_err(|error| format!("cannot import the orders in {}: {error}", dir.display()))
}

fn import(dir: &Path, sagas: &Sagas, saga: &Saga<Placed>) -> Result<(), Box<dyn Error>> {
    let (cluster, node, table) = (ClusterId(1), NodeId(1), dir.join(ORDER_TABLE));
    let store = StoreReader::open(dir)?;
    let old = Orchestrator::<Order>::recover(
        Member { me: node, config: Config::new(cluster, []).into() },
        &store,
        0,
    )?;
    let database = Database::open(&table)?;
    for row in database.begin_read()?.open_table(TableDefinition::<u64, Row<'_>>::new("orders"))?.iter()? {
        let (number, row) = row?;
        let (number, (token, (customer, item, zone, quantity, cents), end)) = (number.value(), row.value());
        let imported = Some(match old.sagas().find(|(id, _)| id.0 == number) {
            _ if !end.is_empty() => Imported::Ended(end.to_owned()),
            Some((_, state)) => state.cause.map_or(Imported::Running(state.done), Imported::Compensating),
            None => Imported::Running(StepSet::EMPTY),
        });
        let placed = Placed { order: Order { customer, item, zone, quantity, cents }, imported };
        // Ended orders must not occupy the calls: an open one is compensated only for the steps that it has called.
        let report =
            if end.is_empty() { sagas.start(saga, token, &placed) } else { sagas.run(saga, token, &placed) };
        if report.wait()?.id().0 != number {
            return Err(format!("order {number} would get another number").into());
        }
    }
    Ok(crate::node::rename_durably(&table, &table.with_extension("imported"))?)
}
