//! The file of a backup of shards: its blocks read back, and no edit of them goes unnoticed.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::ClusterId;
use quorate::internal::sharding::{BackupHeader, Block, Blocks};
use quorate::sharding::{Key, KeyRange, Partitioning};
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

const READS_BACK: &str = "the blocks of a backup read back";
const EACH_KEY_ONCE: &str = "each key is in one section of a backup, or is reported as missing";
const DAMAGE: &str = "a backup with a changed, missing or repeated block is refused";

const LAST_KEY: u8 = 7;

/// Writes any blocks that the writer accepts, and reads them with and without damage.
#[inline]
pub(super) fn backup_file(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(mut blocks) = any_blocks(&mut u) else { return Ok(0) };
    let mut writer = Blocks::default();
    let mut encoded = Vec::new();
    blocks.retain(|block| writer.encode(block).map(|bytes| encoded.push(bytes)).is_ok());
    ensure(read(&encoded.concat()).as_ref() == Some(&blocks), READS_BACK)?;

    let mut ranges = writer.finish().map_err(|fault| fault.to_string())?.missing;
    for block in &blocks {
        if let Block::Section(shards) = block {
            ranges.extend_from_slice(shards);
        }
    }
    let copies = |byte| ranges.iter().filter(|range| range.contains(&Key::ordered([byte]))).count();
    ensure((0..=LAST_KEY).all(|byte| copies(byte) == 1), EACH_KEY_ONCE)?;

    if damage(&mut encoded, &mut u).is_ok() {
        ensure(read(&encoded.concat()).is_none(), DAMAGE)?;
    }
    Ok(blocks.len() as u64)
}

fn any_blocks(u: &mut Unstructured<'_>) -> Drawn<Vec<Block>> {
    let mut blocks = vec![Block::Header(BackupHeader {
        cluster: ClusterId(1),
        identity: u.arbitrary()?,
        application: "fuzz".into(),
        partitioning: Partitioning::Order,
        unix_seconds: 0,
    })];
    for _ in 0..u.int_in_range(0..=6)? {
        let mut shard = KeyRange::all();
        shard.start = Key::ordered([u.int_in_range(0..=LAST_KEY)?]);
        shard.end = Some(Key::ordered([u.int_in_range(0..=LAST_KEY)?]));
        blocks.extend([Block::Section(vec![shard]), Block::Data(u.bytes(2)?.into())]);
    }
    blocks.push(Block::End);
    Ok(blocks)
}

fn damage(encoded: &mut Vec<Vec<u8>>, u: &mut Unstructured<'_>) -> Drawn<()> {
    let at = u.choose_index(encoded.len())?;
    match u.int_in_range(0..=2)? {
        0 => drop(encoded.remove(at)),
        1 => encoded.insert(at, encoded[at].clone()),
        _ => {
            let offset = u.choose_index(encoded[at].len())?;
            encoded[at][offset] ^= u.int_in_range(1..=u8::MAX)?;
        }
    }
    Ok(())
}

/// The blocks of a complete file.
fn read(mut bytes: &[u8]) -> Option<Vec<Block>> {
    let mut reader = Blocks::default();
    let mut blocks = Vec::new();
    while let Some((prefix, rest)) = bytes.split_first_chunk() {
        let (body, rest) = rest.split_at_checked(reader.length(*prefix).ok()?)?;
        blocks.push(reader.decode(body).ok()?);
        bytes = rest;
    }
    (blocks.last() == Some(&Block::End)).then_some(blocks)
}
