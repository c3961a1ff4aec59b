//! What a client's connection talks to: one Raft group, or a node with shards.

use bytes::Bytes;
use quorate::driver::service::{Condition, Service};
use quorate::replicated::Error;

use crate::command::{Op, Outcome, only_reads};
use crate::members::ChangeRequest;
use crate::reply::Reply;
use crate::shards::{self, Sharded};
use crate::state::State;
use crate::topology::View;
use crate::{describe, members};

/// A running node.
#[derive(Clone)]
pub(crate) enum Node {
    Single {
        service: Service<State>,
        /// For the negative control of `cargo chaos`.
        has_planted_bug: bool,
    },
    Sharded(Sharded),
}

impl Node {
    /// Runs operations, and returns a result for each. Those of one hash slot run atomically and in order. Without shards, all
    /// of them do: as one entry of the log, or as one linearizable read.
    pub(crate) async fn run(&self, ops: Vec<Op>) -> Vec<Result<Outcome, Reply>> {
        let (service, has_planted_bug) = match self {
            _ if ops.is_empty() => return Vec::new(),
            Self::Single { service, has_planted_bug } => (service, *has_planted_bug),
            Self::Sharded(node) => return shards::run(node, ops).await,
        };
        let count = ops.len();
        let outcomes = match only_reads(ops) {
            Ok(reads) if has_planted_bug => service.read_local(reads).await,
            Ok(reads) => service.read(reads).await,
            Err(ops) => service.write(ops).await,
        };
        let error = match outcomes {
            Ok(outcomes) => return outcomes.into_iter().map(Ok).collect(),
            Err(Error::NotApplied(_)) if service.health().condition == Condition::Removed => {
                Reply::error("CLUSTERDOWN this node was removed from the cluster; not applied")
            }
            Err(error) => error.into(),
        };
        vec![Err(error); count]
    }

    pub(crate) async fn info(&self, sections: &[Bytes]) -> Reply {
        match self {
            Self::Single { service, .. } => describe::info(service, sections).await,
            Self::Sharded(node) => shards::info(node, sections).await,
        }
    }

    pub(crate) fn view(&self) -> View {
        match self {
            Self::Single { service, .. } => describe::view(service),
            Self::Sharded(node) => shards::view(node),
        }
    }

    pub(crate) async fn change(&self, request: ChangeRequest) -> Reply {
        match self {
            Self::Single { service, .. } => members::change(service, request).await,
            Self::Sharded(node) => shards::change(node, request).await,
        }
    }

    pub(crate) async fn count_led(&self) -> Reply {
        match self {
            Self::Single { .. } => unreachable!("without shards, DBSIZE is an operation"),
            Self::Sharded(node) => shards::count_led(node).await,
        }
    }
}
