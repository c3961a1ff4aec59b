# An hour of fuzzing a week under the address sanitizer. The core has no unsafe code, so the sanitizer
# guards only the dependencies. The nightly campaign, which is much faster without it, is `campaign.yml`.
name: ClusterFuzzLite batch fuzzing

on:
  schedule:
    - cron: "41 1 * * 0"
  workflow_dispatch:

permissions: read-all

jobs:
  BatchFuzzing:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        sanitizer: [address]
    steps:
      - name: Build fuzzers (${{ matrix.sanitizer }})
        id: build
        uses: google/clusterfuzzlite/actions/build_fuzzers@v1
        with:
          language: rust
          sanitizer: ${{ matrix.sanitizer }}
      - name: Run fuzzers (${{ matrix.sanitizer }})
        id: run
        uses: google/clusterfuzzlite/actions/run_fuzzers@v1
        env:
          # By default, ClusterFuzzLite ignores an input that hangs, and the job passes.
          REPORT_TIMEOUTS: "True"
        with:
          language: rust
          github-token: ${{ secrets.GITHUB_TOKEN }}
          fuzz-seconds: 3600
          mode: batch
          sanitizer: ${{ matrix.sanitizer }}
          output-sarif: true
