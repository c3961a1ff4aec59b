//! The quota. One run judges each of its decisions at one node, and another one their outcome on disks that fill.

mod full;
mod room;

use crate::generated::generator::Generator;

pub(super) const ROOM: Generator = Generator {
    claim: "the room of a disk decides each refusal, report and early snapshot",
    must_reach: &[room::REFUSED, room::DECLINED, room::COMPACTED],
    run: room::run,
};

pub(super) const FULL_DISKS: Generator = Generator {
    claim: "no disk overflows, and a deletion makes each node writable again",
    must_reach: &[],
    run: full::run,
};
