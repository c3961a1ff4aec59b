//! The CPU time of a write with default settings, in the last release and in this one: `costs [ROUNDS [MILLISECONDS]]`.
#![allow(clippy::duplicate_mod, reason = "each release needs its own copy of the cluster")]

#[path = "../../benches/service/src/bin/costs/rounds.rs"]
mod rounds;

#[path = "../../benches/service/src/bin/costs"]
mod released {
    use old as quorate;

    pub(crate) mod cluster;

    const DEFAULT_ENCODING: quorate::wire::Encoding = quorate::wire::Encoding::Postcard;
    const LEVEL: u32 = 2;
}

#[path = "../../benches/service/src/bin/costs"]
mod current {
    use new as quorate;

    pub(crate) mod cluster;

    const DEFAULT_ENCODING: quorate::wire::Encoding = quorate::wire::Encoding::Checked;
    const LEVEL: u32 = 3;
}

fn main() -> rounds::Result<()> {
    let released = released::cluster::Cluster::<true>::start(Ok)?;
    let current = current::cluster::Cluster::<true>::start(Ok)?;
    rounds::compare(&[("the last release", &released), ("this one", &current)])
}
