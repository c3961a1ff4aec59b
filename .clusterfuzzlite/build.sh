#!/bin/bash -eu
# Builds one target for each of the five protocols, and those of the decoders, into $OUT with their corpora.
#
# Building all targets with a sanitizer would take longer than a job may run. `.github/workflows/campaign.yml` fuzzes all of them
# without one, which is also much faster.
cd "$SRC/quorate"
source fuzz/shared.sh
select_targets raft_step commit_step saga_step crdt_edits breaker_step frames image
# Every target is built with the same features, so the models are compiled only once.
features=$(IFS=,; echo "${families[*]}")
for target in "${targets[@]}"; do
    cargo fuzz build --release --debug-assertions --codegen-units 16 --no-default-features --features "$features" "$target"
    cp "fuzz/target/x86_64-unknown-linux-gnu/release/$target" "$OUT/"
    if compgen -G "fuzz/corpus/$target/*" >/dev/null; then
        zip --quiet --junk-paths "$OUT/${target}_seed_corpus.zip" "fuzz/corpus/$target/"*
    fi
done
