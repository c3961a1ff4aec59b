# The nightly campaign: new seeds of both simulators, the second model checker, and a share of the fuzz targets.
#
# The budget is about an hour on each of two runners with 4 cores. Each job builds once. No protocol and no fuzz target is listed here:
# `cargo verify simulate` runs every protocol of the registry, and a test holds the targets of `fuzz/` equal to theirs.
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
        description: Seconds of each fuzz target of the night
        required: false
        default: "300"

permissions:
  contents: read

concurrency:
  group: campaign-${{ github.ref }}
  cancel-in-progress: false

env:
  # One seed of all protocols takes about 7 CPU seconds. From 1,000 seeds on, a property that is never reached fails the run.
  SEEDS_A_NIGHT: "1000"
  DRIVER_SEEDS_A_NIGHT: "100"
  # With 300 seconds each on 4 cores, these take 25 minutes. Every target has its turn within six nights.
  TARGETS_A_NIGHT: "20"

jobs:
  verify:
    runs-on: ubuntu-latest
    # A run by hand may ask for more than the budget.
    timeout-minutes: ${{ inputs.seeds && 350 || 90 }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: Seeds of the night
        id: seeds
        env:
          ASKED: ${{ inputs.seeds }}
        run: |
          if [[ -n "$ASKED" && ! "$ASKED" =~ ^[0-9]+\.\.[0-9]+$ ]]; then
            echo "seeds: '$ASKED' is not FROM..TO" >&2
            exit 2
          fi
          # No night runs through the seeds of another.
          from=$((GITHUB_RUN_NUMBER * SEEDS_A_NIGHT))
          echo "protocols=${ASKED:-$from..$((from + SEEDS_A_NIGHT))}" >> "$GITHUB_OUTPUT"
          from=$((GITHUB_RUN_NUMBER * DRIVER_SEEDS_A_NIGHT))
          echo "driver=$from..$((from + DRIVER_SEEDS_A_NIGHT))" >> "$GITHUB_OUTPUT"
      # The three checks share this build. Each runs even if an earlier one has failed.
      - id: build
        run: cargo build --locked --profile checks --package quorate-models --features deep && cargo test-deep --locked --test simulation --no-run
      - run: cargo verify simulate --seeds ${{ steps.seeds.outputs.protocols }} --trace traces
      - if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: QUORATE_SEEDS=${{ steps.seeds.outputs.driver }} cargo simulate
      - if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: cargo verify check --engine stateright raft commit saga crdt breaker
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: traces
          path: traces
          if-no-files-found: ignore

  fuzz:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.fuzz_seconds && 350 || 90 }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --component llvm-tools && rustup default stable
      # A campaign would fuzz without these tools, but this job must measure coverage.
      - run: source fuzz/shared.sh && require_llvm_tools
      # The inputs that earlier nights have found.
      - uses: actions/cache/restore@v5
        with:
          path: fuzz/grown
          key: corpora-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: corpora-
      - id: build
        run: |
          runner=$(bash fuzz/build)
          targets=$(bash fuzz/tonight "$GITHUB_RUN_NUMBER" "$TARGETS_A_NIGHT" | paste -s -d ' ')
          echo "FUZZ_RUNNER=$runner" >> "$GITHUB_ENV"
          echo "TARGETS=$targets" >> "$GITHUB_ENV"
      - env:
          SECONDS_EACH: ${{ inputs.fuzz_seconds || '300' }}
        run: |
          read -r -a targets <<< "$TARGETS"
          FUZZ_JOBS=$(nproc) bash fuzz/campaign "$SECONDS_EACH" "${targets[@]}"
      - if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: |
          read -r -a targets <<< "$TARGETS"
          bash fuzz/minimise "${targets[@]}"
      # Replays the corpora of all targets, and fails if a module of the core has no coverage.
      - if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: bash fuzz/measure
      - uses: actions/cache/save@v5
        if: ${{ always() && steps.build.outcome == 'success' }}
        with:
          path: fuzz/grown
          key: corpora-${{ github.run_id }}-${{ github.run_attempt }}
      # A cache expires after a week without use. This copy lasts longer, and can be downloaded.
      - uses: actions/upload-artifact@v7
        if: ${{ always() && steps.build.outcome == 'success' }}
        with:
          name: fuzz-${{ github.run_attempt }}
          path: |
            fuzz/artifacts
            fuzz/coverage
            fuzz/grown
          retention-days: 30
