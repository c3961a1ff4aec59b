//! One adapter for each library, used as its documentation describes and configured for speed.

mod nothing;
mod omnipaxos;
mod quorate;
mod quorate_in_step;
mod raft_io;
mod raft_rs;

pub(crate) use self::nothing::NoProtocol;
pub(crate) use self::omnipaxos::OmniPaxosNode;
pub(crate) use self::quorate::QuorateNode;
pub(crate) use self::quorate_in_step::InStepNode;
pub(crate) use self::raft_io::RaftIoNode;
pub(crate) use self::raft_rs::RaftRsNode;
