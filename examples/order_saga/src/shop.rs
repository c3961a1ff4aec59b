//! Items, customers and zones of the shop, and the steps of an order.
//!
//! Some customers, items and zones have planted faults, so that a saga can end in every possible way.

use std::time::Duration;

use clap::ValueEnum;
use quorate::Payload;
use quorate::saga::StepId;
use serde::{Deserialize, Serialize};

/// The timeout of one attempt at a step.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_millis(300);

/// A process of the shop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Role {
    /// Accepts orders, and runs their sagas.
    Orders,
    Stock,
    Payment,
    Shipping,
}

impl Role {
    pub(crate) const ALL: [Self; 4] = [Self::Orders, Self::Stock, Self::Payment, Self::Shipping];
    pub(crate) const SERVICES: [Self; 3] = [Self::Stock, Self::Payment, Self::Shipping];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Orders => "orders",
            Self::Stock => "stock",
            Self::Payment => "payment",
            Self::Shipping => "shipping",
        }
    }

    /// The accounts of a service and their initial balances.
    pub(crate) const fn opening_balances(self) -> &'static [(&'static str, u64)] {
        match self {
            Self::Orders => &[],
            Self::Stock => &ITEMS,
            Self::Payment => &CUSTOMERS,
            Self::Shipping => &ZONES,
        }
    }
}

/// Pieces in stock. There are too few desks, and no unicorns.
const ITEMS: [(&str, u64); 3] = [("lamp", 5000), ("desk", 40), ("unicorn", 0)];
const PRICES_CENTS: [u64; 3] = [3_000, 20_000, 100];
/// Balances in cents. Bob has too little money. Carol's bank is slow. Dave's bank cannot void an authorisation.
const CUSTOMERS: [(&str, u64); 4] =
    [("alice", 5_000_000_000), ("bob", 100_000), ("carol", 5_000_000_000), ("dave", 5_000_000_000)];
/// Parcels that a zone accepts. At first there is no carrier to the island.
const ZONES: [(&str, u64); 2] = [("town", 100_000), ("island", 100_000)];

/// The customer whose bank replies after the timeout.
pub(crate) const SLOW_BANK_CUSTOMER: &str = "carol";
/// The customer whose bank cannot void, until an operator mends it.
pub(crate) const NO_VOIDS_CUSTOMER: &str = "dave";
/// The zone without a carrier, until an operator mends it.
pub(crate) const NO_CARRIER_ZONE: &str = "island";

/// What a customer has ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) customer: u8,
    pub(crate) item: u8,
    pub(crate) zone: u8,
    pub(crate) quantity: u32,
    pub(crate) cents: u64,
}

impl Payload for Order {
    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

impl Order {
    /// Parses `CUSTOMER ITEM QUANTITY ZONE`.
    pub(crate) fn parse(customer: &str, item: &str, quantity: &str, zone: &str) -> Result<Self, String> {
        let quantity: u32 = quantity
            .parse()
            .ok()
            .filter(|quantity| (1..=1000).contains(quantity))
            .ok_or_else(|| format!("`{quantity}` is not a quantity: use a number from 1 to 1000"))?;
        let item = find(&ITEMS, "an item", item)?;
        let price = PRICES_CENTS.get(usize::from(item)).copied().unwrap_or_default();
        Ok(Self {
            customer: find(&CUSTOMERS, "a customer", customer)?,
            item,
            zone: find(&ZONES, "a zone", zone)?,
            quantity,
            cents: price.saturating_mul(quantity.into()),
        })
    }

    /// The names of customer, item and zone. `None` if an index is unknown: the order may have come from the network.
    pub(crate) fn names(&self) -> Option<[&'static str; 3]> {
        let name = |of: &[(&'static str, u64)], at: u8| of.get(usize::from(at)).map(|(name, _)| *name);
        Some([name(&CUSTOMERS, self.customer)?, name(&ITEMS, self.item)?, name(&ZONES, self.zone)?])
    }
}

fn find(among: &[(&str, u64)], what: &str, name: &str) -> Result<u8, String> {
    let at = among.iter().position(|(known, _)| *known == name).and_then(|at| u8::try_from(at).ok());
    at.ok_or_else(|| {
        let names: Vec<_> = among.iter().map(|(name, _)| *name).collect();
        format!("`{name}` is not {what}; use one of {}", names.join(", "))
    })
}

/// A step of the saga, in the order of the definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Reserve,
    Authorise,
    Capture,
    Ship,
    HandOver,
}

impl Task {
    pub(crate) const ALL: [Self; 5] =
        [Self::Reserve, Self::Authorise, Self::Capture, Self::Ship, Self::HandOver];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Reserve => "reserve",
            Self::Authorise => "authorise",
            Self::Capture => "capture",
            Self::Ship => "ship",
            Self::HandOver => "hand-over",
        }
    }

    pub(crate) const fn step(self) -> StepId {
        StepId(self as u8)
    }

    pub(crate) fn from_step(step: StepId) -> Option<Self> {
        Self::ALL.into_iter().find(|task| task.step() == step)
    }

    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|task| task.name() == name);
        known.ok_or_else(|| {
            format!("`{name}` is not a step; the steps are {}", Self::ALL.map(Self::name).join(", "))
        })
    }

    pub(crate) const fn role(self) -> Role {
        match self {
            Self::Reserve | Self::HandOver => Role::Stock,
            Self::Authorise | Self::Capture => Role::Payment,
            Self::Ship => Role::Shipping,
        }
    }

    /// The account that a step changes, and the amount. `None` if the order is invalid.
    pub(crate) fn posting(self, order: &Order) -> Option<(&'static str, u64)> {
        let [customer, item, zone] = order.names()?;
        Some(match self.role() {
            Role::Stock => (item, order.quantity.into()),
            Role::Payment => (customer, order.cents),
            Role::Shipping | Role::Orders => (zone, 1),
        })
    }
}
