//! The event store, queues and projections, on real nodes and as pure machines.
