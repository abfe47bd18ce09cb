# --- Single records of the WAL, for a restore that stops before a commit: see haop/backup/before.py.

# Prints the lines of pg_waldump from an LSN on, up to and including the first one at or after another LSN. A line may be
# repeated. The runs are those of scan.
records() {  # LSN, LSN, options of pg_waldump with spaces, runs
    begin=$1 until_lsn=$2 filter=$3
    shift 3
    begin_reading "$@"
    : >"$work/records"
    read_segments filtered_records
    tr -cd '\n -~' <"$work/records"  # the name of a prepared transaction may have any encoding
}

filtered_records() {
    # shellcheck disable=SC2086 # several options
    dump_from "$from" $filter | awk -v lsn="$until_lsn" -v file="$work/records" "$position_of"'
        $1 == "rmgr:" {
            print >>file
            begins = substr($0, index($0, "lsn: ") + 5, 18); sub(/,.*/, "", begins)
            if (position(begins) >= position(lsn)) { later = begins; exit }
        }
        END { print "-", "-", later }'
}
