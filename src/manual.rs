//! The manual: a tutorial, a guide for each family of protocols, and runbooks for operators.
//!
//! | to | read |
//! |---|---|
//! | build a first service | [`tutorial`], then [`service`] |
//! | replicate a database such as SQLite | [`disk`] |
//! | start, probe and retry any family | [`adapters`] |
//! | learn the model and its terms | [`concepts`], [`glossary`] |
//! | understand the protocols | [`raft`], [`how_it_works`] |
//! | run a machine on your own runtime | [`event_loop`], [`backups`] |
//! | test your application | [`simulation`], [`checking`], [`fuzzing`] |
//! | run a cluster | [`operating`], [`operating_shards`], [`saga_clusters`], [`commands`], [`network`], [`upgrading`] |
//! | find the cause of a symptom | [`faq`] |
//! | judge the evidence | [`verification`], [`benchmarks`] |
//!
//! The same pages are in the folder `docs/` of the repository.

quorate_derive::manual!();
