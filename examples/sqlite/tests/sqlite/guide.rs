//! The code in `docs/guides/disk.md` is that of this package, or of the tests of `quorate-sqlite`.

#[test]
fn the_guide_shows_code_that_is_tested() {
    let guide = include_str!("../../../../docs/guides/disk.md");
    let sources = [
        include_str!("../../../../sqlite/src/lib.rs"),
        include_str!("../../../../sqlite/tests/package/export.rs"),
        include_str!("../../../../sqlite/tests/package/queries.rs"),
        include_str!("../../src/clients.rs"),
        include_str!("../../src/main.rs"),
        include_str!("check.rs"),
    ];
    for block in guide.split("```rust,ignore\n").skip(1) {
        let (code, _) = block.split_once("```").unwrap();
        for line in code.lines().map(str::trim) {
            assert!(sources.iter().any(|source| source.contains(line)), "{line}");
        }
    }
}
