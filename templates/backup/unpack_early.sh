# --- Unpacks a full backup while offsite.sh downloads it. This only saves time: `recover` verifies the result as it does its
# own, and unpacks the backup itself if anything is amiss. So nothing here reports a problem.

# Leaves the files in HAOP_PLACE.parts/ID, and beside them ID.sum, the checksum of the archive from which they came. Prints
# a dot whenever it has waited or has read a block, so that its caller can end it at once.
unpack_early() {  # ID, the KiB that the downloads and the files need together
    folder=$HAOP_PLACE purpose=unpack_early
    begin_restore
    exec 3>&1
    waited=0
    until arriving=$(stored_path "$repository/.fetch.$1"); do  # see share_archive
        if [ -d "$backups/$1" ] || [ "$((waited += 1))" -gt 600 ]; then return; fi
        echo .
        sleep 0.1
    done
    exec 8<"$arriving"
    rm -rf "$folder" "$folder.parts"
    if [ "$2" -gt "$(room_beside_reserve "$2")" ]; then return; fi  # both may be on one disk
    mkdir -p "$folder.parts/$1"
    mkfifo "$private/archive"
    cksum <"$private/archive" >"$private/sum" &
    summer=$!
    case $arriving in *.zst) unpacker='zstd -dcq' ;; *) unpacker='gzip -dc' ;; esac
    read_arriving 4>"$private/archive" | { enlarge_pipe; $unpacker || : >"$private/unsound"; } | untar "$folder.parts/$1" &
    if ! wait_throttled || ! wait "$summer" || [ -e "$private/unsound" ]; then return; fi
    flush "$folder.parts"  # after a power cut, the checksum must not vouch for files that were lost
    cat "$private/sum" >"$folder.parts/$1.sum"
    stays=yes
}

# Copies the growing archive in blocks of 16 MiB. rclone writes several parts of 64 MiB at once, each from its beginning. So a
# block is complete when its last bytes are no longer a hole. An rclone that writes otherwise causes a wrong checksum.
read_arriving() {
    mib=0
    while [ -e "$arriving" ] || [ "$((mib * 1048576))" -lt "$(stat -Lc %s /dev/fd/8)" ]; do
        if [ ! -e "$arriving" ] || [ "$(dd if=/dev/fd/8 bs=32 skip="$(((mib + 16) * 32768 - 1))" count=1 | tr -d '\0\n')" ]; then
            # First for the checksum. tee would wake both readers for each 8 KiB.
            dd if=/dev/fd/8 bs=1048576 skip="$mib" count=16 >&4
            dd if=/dev/fd/8 bs=1048576 skip="$mib" count=16
            mib=$((mib + 16))
        else
            sleep 0.1
        fi
        script_is_running || return
        echo . >&3
    done 2>/dev/null
}
