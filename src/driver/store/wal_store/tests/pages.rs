//! Reads of single pages of the archive.

use super::*;

const SIZES: Sizes = Sizes { file_bytes: 10_000, extent_bytes: 1000, reserve_bytes: 100 };
const PAGES: u64 = 20;

fn text() -> String {
    "page".repeat(25)
}

/// Builds a store with an archive written in three batches. The first two batches share an extent, and the
/// third fills two.
fn archive() -> Files {
    let volume = create(SIZES);
    let mut store = reopen(&volume);
    for pages in [1..=1, 2..=4, 5..=PAGES] {
        store.write(&[append(1, pages.clone(), "chunk"), append(ARCHIVE.0, pages, &text())]).unwrap();
    }
    drop(store);
    volume.files()
}

fn reopen(volume: &Simulated) -> Disk {
    Disk::recover(volume.boxed(), SIZES, Mode::Replay(IDENTITY)).unwrap()
}

fn assert_loads(store: &Disk, pages: RangeInclusive<u64>) {
    let mut found = Vec::new();
    store.load(ARCHIVE, pages.clone(), usize::MAX, &mut found).unwrap();
    assert_eq!(found, Vec::from_iter(pages.map(|page| format!("{} {page}", text()))));
}

#[test]
fn a_page_is_read_without_its_neighbours() {
    let volume = Simulated::of(archive());
    let store = reopen(&volume);
    for page in (1..=PAGES).rev() {
        let before = volume.read_bytes();
        assert_loads(&store, page..=page);
        let bytes = volume.read_bytes() - before;
        assert!(bytes < 2 * text().len(), "page {page} costs {bytes} bytes");
    }
    assert_loads(&store, 1..=PAGES);
}

#[test]
fn wrong_offsets_hide_no_page() {
    let files = archive();
    let has_offsets =
        |bytes: &[u8]| frame::content_length(bytes.get(..frame::PREFIX_BYTES)?, frame::Kind::Offsets);
    let (name, length) = files.iter().find_map(|(name, bytes)| Some((name, has_offsets(bytes)?))).unwrap();
    // Corrupt each byte of the offsets record in turn, except for its length field.
    for at in size_of::<u32>()..frame::PREFIX_BYTES + length as usize {
        let mut files = files.clone();
        files.get_mut(name).unwrap()[at] ^= 0x10;
        let store = reopen(&Simulated::of(files));
        (1..=PAGES).for_each(|page| assert_loads(&store, page..=page));
    }
}
