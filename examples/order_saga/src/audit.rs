//! Checks the accounts against the orders: each order is complete or undone, each effect happened once, and goods and
//! money are conserved.

use std::collections::{BTreeMap, BTreeSet};

use quorate::saga::StepId;

use crate::customers::{CustomerLog, PlaceOutcome};
use crate::processes::Shop;
use crate::shop::{Order, Role, Task};

/// An order as listed by the orders process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedOrder {
    pub(crate) number: u64,
    pub(crate) token: String,
    /// Customer, item, quantity and zone.
    pub(crate) description: String,
    pub(crate) order: Order,
    /// `open`, `completed`, or `compensated:` with the reason.
    pub(crate) end: String,
}

/// The accounts and effects of one service.
#[derive(Debug, Default)]
struct Books {
    /// Free, held and taken.
    accounts: BTreeMap<String, [u64; 3]>,
    /// Effects by order and step, in the order in which they happened.
    effects: BTreeMap<(u64, u8), Vec<Effect>>,
}

/// An effect, or its undo.
#[derive(Debug)]
struct Effect {
    undo: bool,
    amount: u64,
    account: String,
}

/// All orders, the oldest first.
pub(crate) fn orders(shop: &Shop) -> Result<Vec<ListedOrder>, String> {
    let lines = shop.ask_until_answered(Role::Orders, "orders")?;
    lines
        .iter()
        .map(|line| read_order(line).ok_or_else(|| format!("invalid line in the list of orders: `{line}`")))
        .collect()
}

fn read_order(line: &str) -> Option<ListedOrder> {
    let words: Vec<_> = line.split(' ').collect();
    let &["order", number, token, customer, item, quantity, zone, _, end] = words.as_slice() else {
        return None;
    };
    let (description, order) =
        (format!("{customer} {item} {quantity} {zone}"), Order::parse(customer, item, quantity, zone).ok()?);
    Some(ListedOrder {
        number: number.parse().ok()?,
        token: token.to_owned(),
        description,
        order,
        end: end.to_owned(),
    })
}

/// The stuck steps: order, step, and whether its undo is stuck.
pub(crate) fn stuck(shop: &Shop) -> Result<Vec<(u64, Task, bool)>, String> {
    let lines = shop.ask_until_answered(Role::Orders, "stuck")?;
    let read = |line: &String| {
        let words: Vec<_> = line.split(' ').collect();
        let &["stuck", number, task, direction] = words.as_slice() else { return None };
        Some((number.parse().ok()?, Task::parse(task).ok()?, direction == "undo"))
    };
    lines
        .iter()
        .map(|line| read(line).ok_or_else(|| format!("invalid line in the list of stuck steps: `{line}`")))
        .collect()
}

fn books(shop: &Shop, role: Role) -> Result<Books, String> {
    let mut books = Books::default();
    for line in shop.ask_until_answered(role, "books")? {
        parse_line(&mut books, &line).ok_or_else(|| format!("invalid line in the books: `{line}`"))?;
    }
    Ok(books)
}

fn parse_line(books: &mut Books, line: &str) -> Option<()> {
    let words: Vec<_> = line.split(' ').collect();
    match *words.as_slice() {
        ["account", name, free, held, taken] => {
            let columns = [free.parse().ok()?, held.parse().ok()?, taken.parse().ok()?];
            books.accounts.insert(name.to_owned(), columns);
        }
        ["effect", saga, step, direction, amount, account] => {
            let (undo, account) = (direction == "undo", account.to_owned());
            let effect = Effect { undo, amount: amount.parse().ok()?, account };
            books.effects.entry((saga.parse().ok()?, step.parse().ok()?)).or_default().push(effect);
        }
        _ => return None,
    }
    Some(())
}

/// All violations in the orders and accounts of a shop. No saga may be in progress, except stuck ones.
pub(crate) fn violations(shop: &Shop, logs: &[CustomerLog]) -> Result<Vec<String>, String> {
    // Read the stuck steps first. Otherwise an order that gets stuck in between would look like one that is just open.
    let (stuck, orders) = (stuck(shop)?, orders(shop)?);
    let stuck: BTreeSet<u64> = stuck.into_iter().map(|(number, ..)| number).collect();
    let mut found = Vec::new();
    for listed in orders.iter().filter(|listed| listed.end == "open" && !stuck.contains(&listed.number)) {
        found.push(format!("order {} is open, and not listed as stuck", listed.number));
    }
    let mut all = BTreeMap::new();
    for role in Role::SERVICES {
        all.insert(role, books(shop, role)?);
    }
    for listed in &orders {
        for task in Task::ALL {
            if let Some(books) = all.get(&task.role()) {
                found.extend(step_violation(listed, task, books));
            }
        }
    }
    for (role, books) in &all {
        found.extend(account_violations(*role, books, &orders));
    }
    found.extend(false_answers(&orders, logs));
    Ok(found)
}

/// Atomicity: a step of a completed order was done once. A step of a compensated order was undone if it was done.
fn step_violation(listed: &ListedOrder, task: Task, books: &Books) -> Option<String> {
    let (account, amount) = task.posting(&listed.order)?;
    let effects = books.effects.get(&(listed.number, task.step().0)).map_or(&[][..], Vec::as_slice);
    let right = effects.iter().all(|effect| (effect.amount, effect.account.as_str()) == (amount, account));
    let undone: Vec<bool> = effects.iter().map(|effect| effect.undo).collect();
    let none_left = undone.is_empty() || undone == [false, true];
    let in_order = match listed.end.as_str() {
        "completed" => undone == [false],
        // A stuck order has done some of its steps.
        "open" => none_left || undone == [false],
        _ => none_left,
    };
    (!right || !in_order).then(|| {
        let (number, end, name) = (listed.number, &listed.end, task.name());
        format!("order {number} is {end}, and the effects of {name} ({amount} of {account}) are {effects:?}")
    })
}

/// Conservation: free, held and taken amounts add up to the initial balance, and agree with the effects and the orders.
fn account_violations(role: Role, books: &Books, orders: &[ListedOrder]) -> Vec<String> {
    let mut found = Vec::new();
    let known: BTreeSet<u64> = orders.iter().map(|listed| listed.number).collect();
    for (number, _) in books.effects.keys().filter(|(number, _)| !known.contains(number)) {
        found.push(format!("{} has effects of order {number}, which does not exist", role.name()));
    }
    for (name, opening) in role.opening_balances() {
        let columns = books.accounts.get(*name).copied().unwrap_or_default();
        let mut fault = |what: String| found.push(format!("{name} at {}: {columns:?}{what}", role.name()));
        if columns.iter().sum::<u64>() != *opening {
            fault(format!(" are not {opening} together"));
        }
        let counted = balances_by_effects(books, name, *opening);
        if counted != columns.map(i128::from) {
            fault(format!(", and {counted:?} by its effects"));
        }
        let taken = taken_by(orders, role, name);
        let all_ended = orders.iter().all(|listed| listed.end != "open");
        if all_ended && columns != [opening.saturating_sub(taken), 0, taken] {
            fault(format!(", and {taken} were ordered"));
        }
    }
    found
}

/// The free, held and taken amounts that follow from the effects.
fn balances_by_effects(books: &Books, name: &str, opening: u64) -> [i128; 3] {
    let (mut free, mut held, mut taken) = (i128::from(opening), 0, 0);
    for ((_, step), effects) in &books.effects {
        let task = Task::from_step(StepId(*step));
        for effect in effects.iter().filter(|effect| effect.account == name) {
            let amount = i128::from(effect.amount) * if effect.undo { -1 } else { 1 };
            match task {
                Some(Task::Capture | Task::HandOver) => (held, taken) = (held - amount, taken + amount),
                Some(Task::Ship) => (free, taken) = (free - amount, taken + amount),
                Some(Task::Reserve | Task::Authorise) | None => (free, held) = (free - amount, held + amount),
            }
        }
    }
    [free, held, taken]
}

/// The total that completed orders take from an account.
fn taken_by(orders: &[ListedOrder], role: Role, name: &str) -> u64 {
    let task = Task::ALL.into_iter().find(|task| task.role() == role);
    let completed = orders.iter().filter(|listed| listed.end == "completed");
    let postings = completed.filter_map(|listed| task?.posting(&listed.order));
    postings.filter(|(account, _)| *account == name).map(|(_, amount)| amount).sum()
}

/// Replies to customers that were false.
fn false_answers(orders: &[ListedOrder], logs: &[CustomerLog]) -> Vec<String> {
    let mut found = Vec::new();
    let mut by_token: BTreeMap<&str, Vec<&ListedOrder>> = BTreeMap::new();
    orders.iter().for_each(|listed| by_token.entry(&listed.token).or_default().push(listed));
    let by_number: BTreeMap<u64, &ListedOrder> =
        orders.iter().map(|listed| (listed.number, listed)).collect();
    for (token, (what, known)) in logs.iter().flat_map(|log| &log.placed) {
        let there = by_token.remove(token.as_str()).unwrap_or_default();
        let right = match (known, there.as_slice()) {
            (PlaceOutcome::Accepted(number), [listed]) => {
                listed.number == *number && listed.description == *what
            }
            (PlaceOutcome::NotAccepted | PlaceOutcome::Unknown, []) => true,
            (PlaceOutcome::Unknown, [listed]) => listed.description == *what,
            _ => false,
        };
        if !right {
            found.push(format!("{token} ({what}) was reported as {known:?}, and the orders have {there:?}"));
        }
    }
    for number in logs.iter().flat_map(|log| &log.cancelled) {
        let end = by_number.get(number).map_or("nowhere", |listed| &listed.end);
        if !end.starts_with("compensated") && end != "open" {
            found.push(format!("order {number} was reported as cancelled, and is {end}"));
        }
    }
    for (number, listed) in logs.iter().flat_map(|log| &log.ended) {
        let end = by_number.get(number).map_or("nowhere", |listed| &listed.end);
        if end != listed {
            found.push(format!("order {number} was reported as {listed}, and is {end}"));
        }
    }
    found
}
