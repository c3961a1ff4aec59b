# The nightly campaign: seeds of the simulator, split among machines, and every fuzz target without a sanitizer.
name: campaign

on:
  schedule:
    - cron: "23 22 * * *"
  workflow_dispatch:
    inputs:
      seeds:
        description: Seeds of the simulator, FROM..TO; by default those of the night
        required: false
        default: ""
      fuzz_seconds:
        description: Seconds of each fuzz target
        required: false
        default: "3600"

permissions:
  contents: read

concurrency:
  group: campaign-${{ github.ref }}
  cancel-in-progress: false

env:
  # How many seeds a night runs through, over all shards of a protocol.
  SEEDS_A_NIGHT: "100000"

jobs:
  simulate:
    strategy:
      fail-fast: false
      matrix:
        protocol: [raft, replicated, commit, commit-on-raft, paxos-commit, tcc, saga, choreography, breaker, policy, crdt, leaderless, rpc, balancer, health, flights]
        shard: [1, 2, 3, 4]
        shards: [4]
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: campaign-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
          restore-keys: campaign-${{ runner.os }}-
      - name: Seeds of the night
        id: seeds
        env:
          ASKED: ${{ inputs.seeds }}
          NIGHT: ${{ github.run_number }}
        run: |
          if [[ -n "$ASKED" && ! "$ASKED" =~ ^[0-9]+\.\.[0-9]+$ ]]; then
            echo "seeds: '$ASKED' is not FROM..TO" >&2
            exit 2
          fi
          # No night runs through the seeds of another.
          from=$((NIGHT * SEEDS_A_NIGHT))
          echo "range=${ASKED:-$from..$((from + SEEDS_A_NIGHT))}" >> "$GITHUB_OUTPUT"
      - run: >-
          cargo verify simulate ${{ matrix.protocol }}
          --seeds ${{ steps.seeds.outputs.range }}
          --shard ${{ matrix.shard }}/${{ matrix.shards }}
          --trace traces
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: traces-${{ matrix.protocol }}-${{ matrix.shard }}
          path: traces
          if-no-files-found: warn

  # The whole driver, with the workloads of all adapters. No machine and no night repeats the seeds of another.
  driver:
    strategy:
      fail-fast: false
      matrix:
        share: [0, 1, 2, 3]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      SEEDS_EACH: "500"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: |
          from=$(((GITHUB_RUN_NUMBER * ${{ strategy.job-total }} + ${{ matrix.share }}) * SEEDS_EACH))
          QUORATE_SEEDS=$from..$((from + SEEDS_EACH)) cargo simulate

  targets:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: |
          names=$(ls fuzz/fuzz_targets | sed 's/\.rs$//' | jq --raw-input --slurp --compact-output 'split("\n")[:-1]')
          echo "names=$names" >> "$GITHUB_OUTPUT"

  fuzz:
    needs: targets
    strategy:
      fail-fast: false
      max-parallel: 8
      matrix:
        target: ${{ fromJSON(needs.targets.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install nightly --profile minimal && rustup default nightly
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cargo/bin/cargo-fuzz
            fuzz/target
          key: fuzz-${{ runner.os }}-${{ matrix.target }}-${{ hashFiles('fuzz/Cargo.lock') }}
          restore-keys: fuzz-${{ runner.os }}-
      - run: command -v cargo-fuzz || cargo install --locked cargo-fuzz
      # What was found in earlier nights; what is committed comes on top of it.
      - uses: actions/cache@v4
        with:
          path: fuzz/grown/${{ matrix.target }}
          key: corpus-${{ matrix.target }}-${{ github.run_id }}
          restore-keys: corpus-${{ matrix.target }}-
      - env:
          TARGET: ${{ matrix.target }}
          SECONDS_EACH: ${{ inputs.fuzz_seconds || '3600' }}
        run: bash fuzz/campaign "$SECONDS_EACH" "$TARGET"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: crashes-${{ matrix.target }}
          path: fuzz/artifacts/${{ matrix.target }}
          if-no-files-found: warn
