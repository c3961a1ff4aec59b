//! Event sourcing and publish-subscribe on one replicated log.
