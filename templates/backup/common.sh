refuse() {
    say FATAL "$1" >&2
    exit 78
}

# A long silence would look like a Docker that hangs.
alive() {
    while sleep 5 >/dev/null 2>&1 && is_running; do echo .; done >&2 &
    ticker=$!
    trap 'kill "$ticker"' EXIT
}

# For awk: the number that hexadecimal digits stand for, and the position of an LSN.
number='function number(digits,  at, value) {
    for (at = 1; at <= length(digits); at++) value = value * 16 + index("123456789ABCDEF", substr(digits, at, 1))
    return value
}'
position_of="$number"'
    function position(lsn,  half) { split(lsn, half, "/"); return number(half[1]) * 4294967296 + number(half[2]) }'

# Prints each timeline and its end, the oldest first. After a recovery along a timeline to a position before it began, the
# history has an end of the one before that was never reached, and that timeline itself has no WAL.
chain() {  # timeline, the text of its history
    printf '%s\n%s -\n' "$2" "$1" | awk "$position_of"'
        $1 ~ /^[0-9]+$/ { name[++count] = $1; end[count] = $2 }
        END {
            for (at = count - 2; at > 0; at--) if (position(end[at]) > position(end[at + 1])) end[at] = end[at + 1]
            for (at = 1; at <= count; at++) if (at == 1 || end[at] != end[at - 1]) print name[at], end[at]
        }'
}
