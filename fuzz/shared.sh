# The functions that the scripts of this folder share. A script that sources this file continues in its caller's directory.
FUZZ=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# Ends the script for a wrong use or a missing tool. The status 1 is reserved for findings.
refuse() {
    echo "${0##*/}: $*" >&2
    exit 2
}

# require_number NAME VALUE
require_number() {
    [[ $2 =~ ^[1-9][0-9]*$ ]] || refuse "$1 is '$2', but must be a number above 0"
}

# Prints each target with its families. A test compares the manifest with the registry in `models/src/targets/mod.rs`.
all_targets() {
    awk -F '"' '/^name = / { name = $2 } /^required-features = / { gsub(/.*\[|[]",]/, ""); print name, $0 }' "$FUZZ/Cargo.toml" | LC_ALL=C sort
}

# select_targets [TARGET..]: sets the arrays `targets`, `families` to build, and `modules` to judge. No name means all targets.
select_targets() {
    local known target own found=()
    modules=()
    known=$(all_targets)
    targets=("$@")
    if (($# == 0)); then
        targets=($(cut -d ' ' -f 1 <<<"$known"))
    fi
    for target in "${targets[@]}"; do
        own=($(awk -v target="$target" '$1 == target { $1 = ""; print }' <<<"$known"))
        ((${#own[@]} > 0)) || refuse "there is no target '$target'; fuzz/fuzz_targets has them all"
        found+=("${own[@]}")
        modules+=("${own[0]}")
    done
    families=($(printf '%s\n' "${found[@]}" | sort -u))
}

# Exports `FUZZ_RUNNER`, a program with the selected targets. Builds one, unless the caller has set that variable.
require_runner() {
    if [[ -z ${FUZZ_RUNNER:-} ]]; then
        FUZZ_RUNNER=$(bash "$FUZZ/build" "${targets[@]}") || exit 2
    fi
    [[ -x $FUZZ_RUNNER ]] || refuse "FUZZ_RUNNER is '$FUZZ_RUNNER', which is no program: unset it, or set it to the output of fuzz/build"
    export FUZZ_RUNNER
}

# libfuzzer TARGET [ARGUMENT..]: runs libFuzzer. It writes line counts only if `PROFILE` names a file.
libfuzzer() {
    # libFuzzer favours the inputs that reach most. Those of `crdt_cluster` take 30 times as long as its cheap ones.
    local favours_fast=0
    if [[ $1 == crdt_cluster ]]; then
        favours_fast=1
    fi
    mkdir -p "$FUZZ/artifacts/$1" "$FUZZ/grown/$1"
    FUZZ_TARGET=$1 LLVM_PROFILE_FILE=${PROFILE:-/dev/null} "$FUZZ_RUNNER" \
        "-artifact_prefix=$FUZZ/artifacts/$1/" -timeout=20 -rss_limit_mb=4096 "-entropic_scale_per_exec_time=$favours_fast" "${@:2}"
}

# Exports `LLVM_COV` and `LLVM_PROFDATA`. Only the tools of the compiler's own LLVM can read its line counts.
require_llvm_tools() {
    local folder wanted found tool remedy
    folder=$(dirname "$(rustc --print target-libdir)")/bin
    wanted=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    remedy="run 'rustup component add llvm-tools', or set LLVM_COV and LLVM_PROFDATA to those of LLVM $wanted"
    if [[ -z ${LLVM_COV:-} && ! -x $folder/llvm-cov ]] && command -v rustup >/dev/null; then
        rustup component add llvm-tools >&2 || refuse "line coverage needs llvm-cov: $remedy"
    fi
    export LLVM_COV=${LLVM_COV:-$folder/llvm-cov}
    export LLVM_PROFDATA=${LLVM_PROFDATA:-$folder/llvm-profdata}
    for tool in "$LLVM_COV" "$LLVM_PROFDATA"; do
        command -v "$tool" >/dev/null || refuse "line coverage needs $tool, which is missing: $remedy"
    done
    found=$("$LLVM_COV" --version | sed -n 's/.*LLVM version \([0-9]*\).*/\1/p')
    [[ $found == "$wanted" ]] || refuse "$LLVM_COV is of LLVM '$found', but rustc is of $wanted: $remedy"
}
