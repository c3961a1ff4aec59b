# Sums two reports of llvm-cov (lcov format) by module: that of the worlds, and that of worlds and simulator together.
# It exits with 1 if a share of the second is below its minimum, or if a source file cannot be read.
BEGIN {
    MODULE_PERCENT_MIN = 80
    TOTAL_PERCENT_MIN = 90
    FILES_SHOWN = 20
    module_count = split("raft replicated on_raft commit commit_on_raft saga saga_on_raft crdt resilience", modules, " ")
    for (at in modules) is_module[modules[at]] = 1
    # The fuzzer judges the encodings, and `Arbitrary` exists only for it.
    ENCODINGS = "/(serial|packing|coding|codec|format|parcel|parts|untrusted|optional|arbitrary_impls)(\\.rs$|/)|snapshot/bytes|document/runs"
    # These traits make texts and bytes, and decide nothing.
    OMITTED_IMPL = "^ *impl.*[ :](Display|Debug|Error|Serialize|Deserialize<[^>]*>|Arbitrary<[^>]*>) for .*[^}]$"
}

FNR == 1 { report++ }

/^SF:/ {
    source = substr($0, 4)
    file = source
    sub(/.*src\/core\//, "", file)
    module = file
    if (sub(/^on_raft\/commit\//, "", module)) module = "commit_on_raft"
    if (sub(/^on_raft\/saga\//, "", module)) module = "saga_on_raft"
    sub(/(\.rs|\/.*)$/, "", module)
    is_counted = module in is_module && file !~ ENCODINGS
    if (is_counted) find_omitted_lines(source)
}

/^DA:/ && is_counted {
    split(substr($0, 4), fields, ",")
    if (fields[1] in is_omitted) next
    has_run = fields[2] != 0
    lines[report, module]++
    run[report, module] += has_run
    lines[report, "together"]++
    run[report, "together"] += has_run
    if (report == 2 && !has_run) never_run[file]++
}

# Fills `is_omitted` with the lines of each such `impl`. It ends at the first brace with the same indentation.
function find_omitted_lines(path,    text, number, ending) {
    split("", is_omitted)
    while ((getline text < path) > 0) {
        number++
        if (ending == "" && text ~ OMITTED_IMPL) ending = substr(text, 1, index(text, "impl") - 1) "}"
        if (ending != "") is_omitted[number] = 1
        if (text == ending) ending = ""
    }
    close(path)
    if (report == 2 && !number) failures = failures sprintf("FAILED: src/core/%s cannot be read\n", file)
}

function percent(which, name) {
    return lines[which, name] ? 100 * run[which, name] / lines[which, name] : 0
}

function print_row(name, minimum) {
    printf "%-16s %8d %12.1f %% %17.1f %%\n", name, lines[2, name], percent(1, name), percent(2, name)
    if (percent(2, name) < minimum) failures = failures sprintf("FAILED: %s is below %d %%\n", name, minimum)
}

END {
    printf "%-16s %8s %14s %19s\n", "in src/core", "lines", "cargo verify", "with the simulator"
    for (at = 1; at <= module_count; at++) print_row(modules[at], MODULE_PERCENT_MIN)
    print_row("together", TOTAL_PERCENT_MIN)

    print "\nThe most lines that never ran:"
    fflush()
    worst_first = "sort -k1,1nr -k2 | sed -n 1," FILES_SHOWN "p"
    for (file in never_run) printf "%6d  %s\n", never_run[file], file | worst_first
    close(worst_first)
    printf "%s", failures
    exit failures != ""
}
