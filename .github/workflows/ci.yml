name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt && rustup default stable
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target
          key: gate-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'benches/Cargo.lock', 'fuzz/Cargo.lock') }}
          restore-keys: gate-${{ runner.os }}-
      # The cache may contain the report of an earlier commit. If the gate failed early, we would upload that one.
      - run: rm -f target/report.html
      - run: bash .ci/run
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report
          path: target/report.html
          if-no-files-found: ignore

  # The driver uses the sockets, files and clocks of the operating system. The gate runs its tests on Linux only.
  driver:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      # The default features of quorate-driver-tests turn on all features of the driver. The simulation uses no real I/O.
      - run: >-
          cargo test --locked --no-fail-fast --profile checks --features quorate-driver-tests/deep
          --package quorate --package quorate-driver-tests --lib
          --test admission --test compat --test coordination --test crdt --test event_loop --test events --test leaderless
          --test network --test node --test routing --test rpc --test sagas --test service --test sharding --test store
          --test transactions --test transactions_guide
      - if: ${{ !cancelled() && runner.os == 'Windows' }}
        run: cargo test --locked --manifest-path tests/targets/Cargo.toml --features windows

  release:
    strategy:
      fail-fast: false
      matrix:
        check: [semver, upgrade families, upgrade kv, package]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The last release is built from the history.
          fetch-depth: 0
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      # Not pinned: it must read the rustdoc format of the latest toolchain.
      - if: matrix.check == 'semver'
        run: cargo install --locked cargo-semver-checks
      - run: bash .ci/${{ matrix.check }}
