# What no seed reached, from `llvm-cov show --show-line-counts`, behind the list of reasons
# (sim/unreached.txt). See docs/internals/simulator.md.

# Reasons: a comment says why, and the lines below it begin as the places do that it is for.
FILENAME == ARGV[1] {
    if (/^[^#]/) reasons[++all] = $0
    next
}

# A stretch of lines ends. One that only leaves or goes on decides nothing.
function ended(    place, i) {
    if (!first) return
    place = file " " name " " text
    for (i = 1; i <= all; i++)
        if (index(place " ", reasons[i] " ") == 1) break
    if (i <= all) { used[i] = 1; explained += count }
    else if (plain) idle += count
    else {
        if (file != printed) print "\n" (printed = file)
        printf "  %9s  %-24s %s\n", first (last > first ? "-" last : ""), name, substr(text, 1, 70)
        left += count
    }
    first = 0
}

/^\/.*:$/ {
    ended()
    file = substr($0, length(root) + 2)
    sub(/:$/, "", file)
    next
}

/^ *[0-9]+\|/ {
    split($0, part, "|")
    code = substr($0, length(part[1] part[2]) + 3)
    gsub(/^ +| +$/, "", code)
    if (code ~ /^(pub(\([a-z]+\))? )?(const )?fn /) {
        ended()
        name = code
        sub(/^.*fn /, "", name)
        sub(/[^A-Za-z0-9_].*/, "", name)
    }
    if (part[2] ~ /^ *$/) next
    lines++
    if (part[2] !~ /^ *0$/) { ended(); next }
    if (!first) { first = part[1] + 0; text = ""; count = 0; plain = 1 }
    if (text !~ /[a-z]/) text = code
    if (code !~ /^(return|continue|break|return None|return false)?;?[})]*[,;]?$/) plain = 0
    last = part[1] + 0
    count++
}

END {
    ended()
    for (i = 1; i <= all; i++)
        if (!used[i]) stale = stale "\n  " reasons[i]
    if (stale) print "\nReached now, or gone; sim/unreached.txt still gives a reason:" stale
    printf "\n%d lines: %.1f %% reached, %.1f %% not and for a reason (sim/unreached.txt), %.1f %% leave where nothing is to be done, %.1f %% are listed here\n", lines,
        100 * (lines - explained - idle - left) / lines, 100 * explained / lines, 100 * idle / lines, 100 * left / lines
}
