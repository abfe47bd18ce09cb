# --- The times of transactions around a time target, which run backwards where a clock was set back: see haop/backup/clock_steps.py.

# Prints LSN TIME PREVIOUS for each transaction that is on another side of a time than the one before it, or is after that time
# and yet earlier than the last that was printed. PREVIOUS is the time of the transaction before it, or "-". A line may be
# repeated. The time and the runs are those of scan.
crossings() {  # LSN, time, runs
    begin=$1 until_time=$2
    shift 2
    begin_reading "$@"
    : >"$work/crossings"
    read_segments crossing_transactions
    cat "$work/crossings"
}

crossing_transactions() {
    dump_from "$from" --rmgr Transaction | awk -v time="$until_time" -v file="$work/crossings" "$transaction_end"'
        BEGIN { stop = previous = "-"; sub(/T/, " ", time) }
        is_transaction_end() {
            is_later = at > time
            if (stop == "-" || is_later != was_later || (is_later && at < earliest)) {
                earliest = at
                print begins, iso(at), iso(previous) >>file
            }
            stop = begins; previous = at; was_later = is_later
        }
        END { print stop, "-" }'
}
