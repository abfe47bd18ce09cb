# --- A disk that is not mounted looks like an empty folder. So the service keeps, on another disk, what was mounted there.

if [ "$patroni" ]; then mount_record=/etc/haop/.mount; else mount_record=${HAOP_CLUSTER:-/var/lib/haop}/backup_mount; fi

# The root, mount point and type of the mount that has the repository. Not its device, whose number may change at a boot.
mount_of_repository() {
    resolved=$(realpath -m "$HAOP_REPOSITORY" 2>/dev/null) || resolved=$HAOP_REPOSITORY  # BusyBox prints it, and fails
    folder=$resolved awk '
        { point = $5 == "/" ? "" : $5; gsub(/\\040/, " ", point) }
        index(ENVIRON["folder"] "/", point "/") == 1 && length(point) >= longest {
            longest = length(point)
            for (at = 7; at < NF && $at != "-"; at++) continue
            found = $4 " " $5 " " $(at + 1)
        }
        END { print found }' /proc/self/mountinfo 2>/dev/null || true
}

remember_mount() {  # not on a full disk
    mounted=$(printf '%s\n' "$HAOP_REPOSITORY" "$(mount_of_repository)")
    if [ "$(cat "$mount_record" 2>/dev/null)" = "$mounted" ]; then return; fi
    { printf '%s\n' "$mounted" >"$mount_record" && sync "$mount_record"; } 2>/dev/null || true
}

# A container sees a later mount only after a restart, so the service exits instead of waiting.
require_mounted() {
    if [ -f "$HAOP_REPOSITORY/system_identifier" ] || [ ! -f "$mount_record" ]; then return; fi
    if [ "$(head -n 1 "$mount_record")" != "$HAOP_REPOSITORY" ]; then return; fi
    if [ "$(sed -n 2p "$mount_record")" != "$(mount_of_repository)" ]; then exit_unmounted; fi
}

if [ "${1:-receive}" = receive ]; then require_mounted; fi  # before root gives the mount point to the servers' user
