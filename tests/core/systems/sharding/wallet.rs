//! A keyed state machine with two versions and a deadline. The simulations of the driver use it too.

use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Partitioning, Table};

/// Ann's account is `A`, and her hold is `B`. Version 1 counts cents instead of euros.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wallet {
    /// Each key has an amount. A hold is paid back at the next advance.
    table: Table<u64>,
    version: u32,
    terms: Terms,
}

/// The arguments of a wallet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// The cents that the upgrade takes from each key.
    pub(crate) fee: u64,
    /// The first version in which holds fall due.
    pub(crate) due_from: u32,
    pub(crate) observer: Option<fn(Moment)>,
}

/// What a wallet is about to do.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Moment {
    Export,
    Upgrade,
    Expiry,
}

pub(crate) const ACCOUNT: &str = "A";
const HOLD: &str = "B";

impl StateMachine for Wallet {
    /// Adds these euros to the account and to the hold.
    type Command = (u64, u64);
    type Response = ();
    type Query = ();
    /// All money, in cents.
    type Answer = u64;
    type Snapshot = Table<u64>;
    const VERSION: u32 = 1;

    fn apply(&mut self, _: Index, (free, held): (u64, u64)) {
        let unit = if self.version == 0 { 1 } else { 100 };
        self.add(ACCOUNT, free * unit);
        if held > 0 {
            self.add(HOLD, held * unit);
        }
    }

    fn query(&self, (): ()) -> u64 {
        let sum: u64 = self.table.iter().map(|(_, amount)| amount).sum();
        if self.version == 0 { sum * 100 } else { sum }
    }

    fn snapshot(&self) -> Table<u64> {
        self.table.clone()
    }

    fn restore(&mut self, (key, amount): (Key, u64)) {
        self.import(key, amount);
    }

    fn empty(&self) -> Self {
        Self::new(self.terms)
    }

    fn advance(&mut self, _: Index, _: Duration) {
        if self.next_deadline().is_some()
            && let Some(held) = self.table.remove(&Key::ordered(HOLD))
        {
            self.observe(Moment::Expiry);
            self.add(ACCOUNT, held);
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.table
            .get(&Key::ordered(HOLD))
            .filter(|_| self.version >= self.terms.due_from)
            .map(|_| Duration::ZERO)
    }

    fn set_version(&mut self, version: u32) {
        if self.version < version {
            self.observe(Moment::Upgrade);
            for (key, euros) in self.table.clone() {
                self.table.insert(key, euros * 100 - self.terms.fee);
            }
        }
        self.version = version;
    }
}

impl Wallet {
    pub(crate) fn new(terms: Terms) -> Self {
        Self { terms, ..Self::default() }
    }

    fn observe(&self, moment: Moment) {
        self.terms.observer.inspect(|observer| observer(moment));
    }

    fn add(&mut self, name: &str, amount: u64) {
        let key = Key::ordered(name);
        let old = self.table.get(&key).copied().unwrap_or(0);
        self.table.insert(key, old + amount);
    }
}

impl Keyed for Wallet {
    type Value = u64;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(&(_, held): &(u64, u64)) -> Vec<Key> {
        if held > 0 { Self::query_keys(&()) } else { vec![Key::ordered(ACCOUNT)] }
    }

    fn query_keys((): &()) -> Vec<Key> {
        vec![Key::ordered(ACCOUNT), Key::ordered(HOLD)]
    }

    fn expiring(&self, _: Duration) -> Option<Vec<Key>> {
        Some(self.next_deadline().map_or_else(Vec::new, |_| Self::query_keys(&())))
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u64)> {
        self.observe(Moment::Export);
        self.table.export(range)
    }

    fn import(&mut self, key: Key, amount: u64) {
        self.table.insert(key, amount);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.table.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.table.measure(range)
    }
}
