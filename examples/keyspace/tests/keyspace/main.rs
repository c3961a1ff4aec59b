//! Tests of the program through its ports. Those that need etcd or etcdctl are skipped without them, unless `CI` is `true`.

mod access;
mod differential;
mod etcdctl;
mod fixture;
mod holders;
mod operation;
mod protocol;
mod requests;
mod streams;
