//! The code in `docs/guides/disk.md` is that of this package.

#[test]
fn the_guide_shows_the_whole_state_machine() {
    let guide = include_str!("../../../../docs/guides/disk.md");
    assert!(guide.contains(include_str!("../../src/bank.rs")));

    // Each other block has lines of the program or of a test.
    let sources =
        [include_str!("../../src/clients.rs"), include_str!("../../src/main.rs"), include_str!("check.rs")];
    for block in guide.split("```rust,ignore\n").skip(2) {
        let (code, _) = block.split_once("```").unwrap();
        for line in code.lines().map(str::trim) {
            assert!(sources.iter().any(|source| source.contains(line)), "{line}");
        }
    }
}
