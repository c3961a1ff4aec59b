# What takes too long for every change, or depends on the world outside the repository.
name: slow

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    strategy:
      fail-fast: false
      matrix:
        command:
          - bash .ci/run deep
          - bash .ci/run variants
          - cargo verify check --bounds standard
          - cargo verify check --engine both
          - cargo verify mutants --no-traces
          - bash models/measure
          - python3 .ci/reverts
          - cargo chaos
          - bash tests/loom/run
          - bash .ci/run combinations
          - cargo test --manifest-path benches/Cargo.toml -p harness -p quorate-peers -p quorate-crdt-benches
          - cargo test-deep --bench steps
          - cargo run -p quorate-http-client -- chart.svg
          - cargo test-deep --tests -- --ignored
          - cargo run --release -p quorate-models --example crdt_histories -- 500000 7 $GITHUB_RUN_ID
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      # Some reverts name tests that need these programs. Unlike `.ci/run`, their script installs nothing.
      - if: matrix.command == 'python3 .ci/reverts'
        run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring pgbouncer postgresql strace
      - if: matrix.command == 'python3 .ci/reverts'
        run: examples/keyspace/install target/clients etcd && echo "$PWD/target/clients/etcd/bin" >> "$GITHUB_PATH"
      - run: ${{ matrix.command }}

  # The server with etcd's API: other people's clients, and a long comparison with etcd.
  keyspace:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring postgresql python3-venv
      - run: PATH=$RUNNER_TEMP/bin:$PATH examples/keyspace/clients
      - run: >-
          QUORATE_SEED=$GITHUB_RUN_ID QUORATE_ETCD=$PWD/target/clients/etcd/bin/etcd
          cargo test --locked -p quorate-keyspace -- --ignored --nocapture

  # Fails if a family needs over 5 % more instructions than in the last release.
  instructions:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: sudo apt-get update && sudo apt-get install --yes valgrind
      - run: benches/instructions/run

  # Packages that are built together share their features, which hides a feature that one of them forgets to name.
  packages-alone:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: cargo install --locked --debug cargo-hack
      - run: cargo hack check --locked --workspace
      - run: cargo hack check --locked --workspace --all-targets
      - run: cargo hack check --locked --manifest-path benches/Cargo.toml --workspace --all-targets

  # A sample of generated mutants, in shares.
  core-mutants:
    strategy:
      fail-fast: false
      matrix:
        share: ["1/3", "2/3", "3/3"]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: cargo install cargo-mutants --locked --version 27.1.0
      - run: bash .ci/mutants 150 1 ${{ matrix.share }}

  # The minimum version is kept by `clippy::incompatible_msrv`; here it is tried.
  msrv:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" check --workspace --all-features

  deny:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
