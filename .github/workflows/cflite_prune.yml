# Prunes the corpus that `cflite_batch.yml` has grown. This is a workflow of its own because both upload the corpus under the same
# name, and GitHub accepts each name only once in a run.
name: ClusterFuzzLite corpus pruning

on:
  schedule:
    - cron: "41 5 * * 0"
  workflow_dispatch:

permissions: read-all

jobs:
  Pruning:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - name: Build fuzzers
        id: build
        uses: google/clusterfuzzlite/actions/build_fuzzers@v1
        with:
          language: rust
      - name: Prune the corpus
        id: run
        uses: google/clusterfuzzlite/actions/run_fuzzers@v1
        with:
          language: rust
          github-token: ${{ secrets.GITHUB_TOKEN }}
          fuzz-seconds: 3600
          mode: prune
          output-sarif: true
