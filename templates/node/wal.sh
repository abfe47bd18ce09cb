# --- Reading the segments in pg_wal: where the WAL ends, and whether it is damaged.

# The end of the WAL; if it is unknown, the end of the last segment. For an old page in a recycled segment, pg_waldump
# 15 prints only the page's former address, which is removed here.
end_of_wal() {  # timeline, LSN to start at, end of the segment
    end=$("${bin}pg_waldump" -q -p "$PGDATA/pg_wal" -t "$1" -s "$2" 2>&1 | sed 's|unexpected pageaddr [0-9A-F/]*||' |
        grep -o '[0-9A-F]\{1,8\}/[0-9A-F]\{1,8\}' | tail -n 1)
    if [ -z "$end" ] || [ "$(position "$end")" -gt "$(position "$3")" ]; then end=$3; fi
    printf '%s' "$end"
}

# The addresses of a segment's valid pages: a page header has the page's address, and old pages in a recycled segment
# have another one. od skips repeated empty pages. Some versions of awk read a number with a leading 0 as octal.
valid_pages() {  # file, position of the segment, bytes to check
    od -A d -t u8 -w8192 -N "$3" "$1" |
        awk -v at="$2" '{ offset = $1; sub(/^0+/, "", offset) } $3 == at + offset { printf "%.0f\n", $3 }'
}

has_record() {  # timeline, position: whether a complete record begins there, or is the next
    "${bin}pg_waldump" -q -n 1 -p "$PGDATA/pg_wal" -t "$1" -s "$(lsn_of "$2")" >/dev/null 2>&1
}

# Whether a valid record follows after the end of the WAL. A server writes in order, so the WAL in between is damaged.
# Valid pages are not enough: a killed server may have started a long record. Sets to, the end of the last page.
continues_after_end() {  # timeline, file of the last segment, its position
    beyond=$(valid_pages "$2" "$3" "$size" | awk -v end="$(position "$to")" '$1 >= end')
    for page in $(printf '%s\n' "$beyond" | sed 4q) $(printf '%s\n' "$beyond" | tail -n 4); do
        if has_record "$1" "$page"; then
            to=$(lsn_of "$(($(printf '%s\n' "$beyond" | tail -n 1) + 8192))")
            return
        fi
    done
    false
}

# Sets segments, the names of this node's own segments since the fork. Fails if there are none.
list_segments() {
    segments='' last='' last_timeline='' waiting=''
    size=$(control "$PGDATA" 'Bytes per WAL segment')
    for file in "$PGDATA/pg_wal"/????????????????????????; do
        name=${file##*/}
        case $name in *[!0-9A-F]*) continue ;; esac
        timeline=$((0x${name%????????????????})) within=${name#????????}
        number=$((0x${within%????????} * (0x100000000 / size) + 0x${within#????????}))
        case $own in *" $timeline "*) ;; *) continue ;; esac
        if [ "$number" -lt "$(($(position "$fork") / size))" ]; then continue; fi
        waiting="$waiting $name"  # a damaged segment is kept, too, if a valid one follows
        if [ -z "$(valid_pages "$file" "$((number * size))" 131072)" ]; then continue; fi
        segments=$segments$waiting waiting=''
        if [ "$timeline" != "$last_timeline" ]; then begin=$((number * size)) last_timeline=$timeline; fi
        last=$((number * size)) last_file=$file
    done
    [ "$last" ]
}

# Sets to, the end of the WAL in these segments, and damaged, the start of damaged WAL, or empty.
find_end() {
    if [ "$begin" -lt "$(position "$fork")" ]; then begin=$(position "$fork"); fi
    to=$(end_of_wal "$last_timeline" "$(lsn_of "$begin")" "$(lsn_of "$((last + size))")")
    damaged=$to
    continues_after_end "$last_timeline" "$last_file" "$last" || damaged=''
    # If the WAL ends at a page that was never written, pg_waldump may name only where the last record begins.
    if [ "$(position "$to")" -le "$begin" ] && has_record "$last_timeline" "$begin"; then to=$(lsn_of "$((last + size))"); fi
}

segments_between() {  # folder, LSN, LSN: the files from the segment of the first LSN up to that of the second, without it
    low=$(segment_name 0 "$(position "$2")") high=$(segment_name 0 "$(position "$3")")
    find "$1/" -maxdepth 1 | awk -F / -v low="${low#????????}" -v high="${high#????????}" '
        { number = "x" substr($NF, 9) }  # the letter makes awk compare texts
        length($NF) == 24 && $NF !~ /[^0-9A-F]/ && number >= "x" low && number < "x" high { print $NF }'
}
