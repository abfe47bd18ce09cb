# --- The cluster's home, and its mirror in a volume: each is filled from the other. Each is complete once it has `applied`.

mirror=${HAOP_MIRRORS:-/haop_records}/${HAOP_HOME##*/}

# open_homes GROUP:MODE: only a user who may use Docker can reach a home.
open_homes() {
    chown "0:${1%:*}" "${HAOP_HOME%/*}"
    chmod "1${1#*:}" "${HAOP_HOME%/*}"
}

# copy_records FROM TO LEFT_OUT: folders that exist stay, because containers may have mounted them.
copy_records() {
    mkdir -p "$2" && rm -rf "$2/.applied" || return
    chown "$(stat -c %u:%g "$1")" "$2" && chmod 0700 "$2" || return
    for record in "$1"/*; do
        case ${record##*/} in
            applied) cp -a "$record" "$2/.applied" || return ;;
            "$3") ;;
            *) cp -a --remove-destination "$record" "$2/" || return ;;
        esac
    done
    chown -hR "$(stat -c %u:%g "$1")" "$2" && sync -f "$2" && mv -T "$2/.applied" "$2/applied" && sync "$2"
}

is_home_lost() {
    [ -d "$mirror/applied" ] && [ ! -d "$HAOP_HOME/applied" ] && [ ! -L "$HAOP_HOME" ]
}

# await_commands -x|-n, as for flock: a command that was running has lost its locks with the home.
await_commands() {
    if is_home_lost; then flock "$@" 8 8<"$mirror/applied"; fi
}

refill_home() {
    flock 9
    if is_home_lost; then
        mkdir -p "$HAOP_HOME/.refilled" # until the services that mount a part of it have been restarted
        copy_records "$mirror" "$HAOP_HOME" ''
        echo "haop: $HAOP_HOME was lost, and is filled again"
    fi
} 9<"${mirror%/*}"

# Saved WAL may be large: it is copied later, if there is room.
begin_mirror() {
    flock 9
    if [ -d "$HAOP_HOME/applied" ] && [ ! -d "$mirror/applied" ]; then
        rm -rf "$mirror"
        copy_records "$HAOP_HOME" "$mirror" salvage || echo "haop: the records have no mirror yet" >&2
    fi
} 9<"${mirror%/*}"
