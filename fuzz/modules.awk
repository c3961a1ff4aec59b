# Sums a report of llvm-cov (lcov format) by module of `src/core`, and exits with 1 if a module has no covered line.
#
# `wanted` lists the modules to show. If it is empty, all are shown, and their larger submodules are judged too: a target that is
# missing for `sharding::planner` would hardly change the figure of `sharding`. `existing` lists the modules that have functions.
BEGIN {
    SUBMODULE_LINES_MIN = 50
    for (at = split(wanted, names, " "); at > 0; at--) is_wanted[names[at]] = 1
    # No deterministic input needs these.
    is_exempt["ambient"] = 1  # reads the clock and draws random numbers
    is_exempt["internal"] = 1 # forwards calls of the driver
    is_exempt["testing"] = 1  # a tool for users' tests, and no protocol
}

/^SF:/ {
    path = $0
    sub(/.*\/src\/core\//, "", path)
    sub(/^(foundation|systems)\//, "", path)
    sub(/(\/mod)?\.rs$/, "", path)
    depth = split(path, parts, "/")
    module = parts[1]
    submodule = depth > 1 ? module "::" parts[2] : module
}

/^DA:/ && (wanted == "" || module in is_wanted) {
    is_covered = $0 !~ /^DA:[0-9]+,0$/
    lines[module]++
    covered[module] += is_covered
    if (wanted == "") {
        lines_below[submodule]++
        covered_below[submodule] += is_covered
        parent[submodule] = module
    }
}

function row(name, done, all) {
    return sprintf("%-22s %12d %14d %9.1f %%", name, all, done, 100 * done / all)
}

END {
    printf "%-22s %12s %14s %11s\n", "module of src/core", "lines", "covered", "share"
    fflush()
    for (module in lines) {
        print row(module, covered[module], lines[module]) | "sort"
        all_lines += lines[module]
        all_covered += covered[module]
        if (!covered[module] && !(module in is_exempt)) missing = missing " " module
    }
    close("sort")
    for (submodule in covered_below) {
        module = parent[submodule]
        is_judged = lines_below[submodule] >= SUBMODULE_LINES_MIN && covered[module] && !(module in is_exempt)
        if (is_judged && !covered_below[submodule]) missing = missing " " submodule
    }
    # These two families fuzz code outside of the core.
    delete is_wanted["kv"]
    delete is_wanted["store"]
    for (module in is_wanted) if (!(module in lines)) missing = missing " " module
    for (at = wanted == "" ? split(existing, names, " ") : 0; at > 0; at--) {
        if (!(names[at] in lines) && !(names[at] in is_exempt)) missing = missing " " names[at]
    }
    if (all_lines) print row("together", all_covered, all_lines)
    else if (wanted == "") missing = " any module"
    if (missing != "") {
        print "FAILED: no input reaches" missing ": add a target, or grow its corpus"
        exit 1
    }
}
