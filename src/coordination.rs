//! Coordination: a replicated keyspace, and the recipes on it.
