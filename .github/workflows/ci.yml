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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt && rustup default stable
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: gate-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'examples/Cargo.lock', 'fuzz/Cargo.lock') }}
          restore-keys: gate-${{ runner.os }}-
      - run: bash .ci/run
      - uses: actions/upload-artifact@v4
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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      # The default features of quorate-tests turn on all features of quorate.
      - run: >-
          cargo test --locked --no-fail-fast --profile checks --features quorate-tests/deep
          --package quorate --package quorate-tests --lib
          --test compat --test coordination --test crdt --test driver --test events --test leaderless --test network
          --test raft --test resilience --test routing --test sagas --test sharding --test shards --test store
          --test transactions --test transactions_guide --test coordination_pure --test events_pure --test leaderless_pure
      - if: runner.os == 'Windows'
        run: cargo test --locked --manifest-path tests/platforms/Cargo.toml --features windows

  release:
    strategy:
      fail-fast: false
      matrix:
        check: [semver, upgrade, package]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The last release is built from the history.
          fetch-depth: 0
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      # Not pinned: it must read the rustdoc format of the latest toolchain.
      - if: matrix.check == 'semver'
        run: cargo install --locked cargo-semver-checks
      - run: bash .ci/${{ matrix.check }}
