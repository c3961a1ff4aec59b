//! The list: a record of the tasks and their order.

use std::collections::BTreeSet;

use quorate::crdt::{Fields, List, ListOp, LwwRegister, MapOp, OrMap};

/// Whether each task is done. If a task is removed by one process and changed by another at the same time, it stays.
pub(crate) type Tasks = OrMap<String, LwwRegister<bool>>;

#[derive(Clone, Default, PartialEq, Fields)]
pub(crate) struct Board {
    tasks: Tasks,
    /// A task that two processes have added is here twice. One that has survived its removal is missing.
    order: List<String>,
}

impl Board {
    /// The operations of a command, which make one change. `None` if it is no such command.
    pub(crate) fn parse(&self, line: &str) -> Option<Vec<BoardOp>> {
        let (command, task) = line.split_once(' ')?;
        let task = task.trim().to_owned();
        let places = self.order.iter().enumerate().filter(|(_, other)| **other == task);
        let mut items = places.filter_map(|(index, _)| self.order.id(index));
        let set = |done| BoardOp::Tasks(MapOp::Update(task.clone(), done));
        Some(match (command, items.next()) {
            ("add", None) => vec![set(false), BoardOp::Order(ListOp::Push(task.clone()))],
            ("add", Some(_)) => vec![set(false)],
            ("done", _) => vec![set(true)],
            ("top", Some(item)) => {
                vec![BoardOp::Order(ListOp::MoveBefore { item, neighbour: self.order.id(0)? })]
            }
            ("top", None) if self.tasks.get(&task).is_some() => {
                vec![BoardOp::Order(ListOp::PushFront(task.clone()))]
            }
            ("remove", first) => {
                let removals =
                    first.into_iter().chain(items).map(|item| BoardOp::Order(ListOp::RemoveItem(item)));
                removals.chain([BoardOp::Tasks(MapOp::Remove(task.clone()))]).collect()
            }
            _ => return None,
        })
    }

    /// The tasks on one line. Those without a place follow in alphabetical order.
    pub(crate) fn render(&self) -> String {
        let mut shown = BTreeSet::new();
        let names = self.order.iter().chain(self.tasks.iter().map(|(task, _)| task));
        let tasks = names.filter(|task| shown.insert(*task)).filter_map(|task| {
            let mark = if self.tasks.get(task)?.value() == Some(&true) { 'x' } else { ' ' };
            Some(format!("[{mark}] {task}"))
        });
        tasks.collect::<Vec<_>>().join(", ")
    }
}
