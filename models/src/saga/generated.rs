//! Generated runs of sagas: the orchestrator, the service, choreographies, the engine of workflows, and its gateway on Raft.

// | machine | generators | their references and helpers |
// |---|---|---|
// | definitions and plans | `definitions.rs` | `graphs.rs` |
// | orchestrator | `orchestrator.rs` | `orchestration.rs`, `host.rs` |
// | service | `service.rs` | |
// | choreography | `choreography.rs` | `participant.rs` |
// | engine | `commands.rs`, `retention.rs`, `clocks.rs`, `lanes.rs`, `overload.rs`, `records.rs`, `functions.rs`, `timeouts.rs` | `reference.rs`, `store.rs`, `plans.rs`, `fixture.rs` |
// | children | `children.rs` | |
// | disaster recovery | `holds.rs`, `disasters.rs`, `founding.rs` | `shop.rs` |
// | gateway | `gateway.rs`, `handovers.rs`, `survival.rs`, `origins.rs` | `callers.rs`, `succession.rs`, `group.rs` |

mod callers;
mod children;
mod choreography;
mod clocks;
mod commands;
mod definitions;
mod disasters;
mod fixture;
mod founding;
mod functions;
mod gateway;
mod graphs;
mod group;
mod handovers;
mod holds;
mod host;
mod lanes;
mod orchestration;
mod orchestrator;
mod origins;
mod overload;
mod participant;
mod plans;
mod records;
mod reference;
mod retention;
mod service;
mod shop;
mod store;
mod succession;
mod survival;
mod timeouts;

use crate::generated::generator::Generator;

pub(crate) const GENERATORS: &[Generator] = &[
    definitions::GENERATOR,
    orchestrator::GENERATOR,
    service::GENERATOR,
    choreography::GENERATOR,
    commands::GENERATOR,
    retention::GENERATOR,
    clocks::GENERATOR,
    lanes::GENERATOR,
    overload::GENERATOR,
    records::GENERATOR,
    functions::GENERATOR,
    timeouts::GENERATOR,
    timeouts::ON_RAFT,
    children::GENERATOR,
    holds::GENERATOR,
    disasters::GENERATOR,
    founding::GENERATOR,
    handovers::GENERATOR,
    survival::GENERATOR,
    origins::GENERATOR,
    gateway::CALM,
    gateway::FAULTY,
];
