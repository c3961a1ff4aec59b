# Ten minutes of fuzzing for a pull request, divided among the targets that `.clusterfuzzlite/build.sh` builds.
# Longer runs: cflite_batch.yml and campaign.yml.
name: ClusterFuzzLite PR fuzzing

on:
  pull_request:
    paths:
      - "src/**"
      - "models/**"
      - "fuzz/**"
      - ".clusterfuzzlite/**"
      - "Cargo.*"

permissions: read-all

jobs:
  PR:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        sanitizer: [address]
    concurrency:
      group: ${{ github.workflow }}-${{ matrix.sanitizer }}-${{ github.ref }}
      cancel-in-progress: true
    steps:
      - name: Build fuzzers (${{ matrix.sanitizer }})
        id: build
        uses: google/clusterfuzzlite/actions/build_fuzzers@v1
        with:
          language: rust
          github-token: ${{ secrets.GITHUB_TOKEN }}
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
          fuzz-seconds: 600
          mode: code-change
          sanitizer: ${{ matrix.sanitizer }}
          output-sarif: true
