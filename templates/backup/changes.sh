# --- The WAL for `haop backup changes`: pg_waldump's lines, reduced to the few that haop/backup/changes/ reads.

# Prints the records that list the running transactions: LSN, the next transaction ID, and the oldest running one.
running() {  # LSN, runs as for scan
    begin=$1
    shift
    begin_reading "$@"
    read_segments running_records 3>&1 |
        sed -n 's|.* lsn: \([0-9A-F/]*\),.* RUNNING_XACTS nextXid \([0-9]*\) .* oldestRunningXid \([0-9]*\).*|\1 \2 \3|p'
}

running_records() {
    dump_from "${end:-$from}" --rmgr Standby >&3 || true
    echo - -
}

# The input and the output are described in changes.awk and versions.awk.
changes() { reduce_wal "$changes_program" "$@"; }
versions() { reduce_wal "$versions_program$changes_program" "$@"; }

reduce_wal() {  # a program for awk, LSN, runs as for scan but with commas, a line of its input for each further argument
    reducer=$1 begin=$2
    begin_reading "$(echo "$3" | tr , '\n')"
    shift 3
    renice -n 10 -p "$$" >/dev/null 2>&1 || true
    if [ -z "$image" ]; then  # the input closes when the caller has read enough; in a container it sends a signal
        exec 6<&0
        { cat <&6; kill 0; } >/dev/null 2>&1 &
    fi
    {
        printf '%s\n' "$@"
        read_segments changing_records 3>&1
        if [ "$later" ]; then refuse "pg_waldump failed with exit code $later"; fi
        fault=
        if [ "$damaged" ]; then
            fault="$damaged damaged"
        elif [ "$number" ]; then  # read_segments has stopped at this one: it was pruned meanwhile
            fault="$(segment_name "$of" "$((number * size))") missing"
        fi
        echo "end ${end:-$begin} $work $fault"
    } | { enlarge_pipe; awk -v mark="$work" "$reducer"; }
}

changing_records() {
    status=0
    echo "read ${end:-$from} $work" >&3
    dump_from "${end:-$from}" -r Heap -r Heap2 -r Transaction -r Standby -r Storage -r Database -r XLOG -r Sequence >&3 || status=$?
    if [ "$status" -le 1 ]; then echo - -; return; fi  # 1: the valid WAL has ended
    echo - - "$status"  # read_segments stores a third word in later, and stops
}
