# shellcheck shell=sh
# Redis and its forks; see common.sh. Their dump is their own RDB file, which they replace in one step.
# So `prepare` renews that file. If an append-only file exists, it prints the RDB file, and then the append-only ones.
SAVE_SECONDS=600

client=$(command -v redis-cli || command -v valkey-cli || command -v keydb-cli) || fail 'its image has no client'

ask() { "$client" -p "$HAOP_PORT" --raw "$@" | tr -d '\r'; }
setting() { ask config get "$1" | sed -n 2p; }
state() { ask info persistence | sed -n "s/^$1://p"; }

log_in() {
    if [ "$1" ]; then export REDISCLI_AUTH="$1"; else unset REDISCLI_AUTH; fi
    [ "$(ask ping 2> /dev/null)" = PONG ]
}

in_file=$(sed -n 's/^requirepass  *["'\'']\{0,1\}\([^"'\'']*\).*/\1/p' "$HAOP_CONFIGURATION" 2> /dev/null | tail -n 1)
in_variables=$(secret REDISCLI_AUTH REDIS_PASSWORD VALKEY_PASSWORD)
log_in '' || log_in "$HAOP_PASSWORD" || log_in "$in_file" || log_in "$in_variables" ||
    fail 'the server accepts no login with the command or the variables of its container'

save() {
    before=$(ask lastsave)
    sleep 1 # That time has whole seconds.
    ask bgsave schedule > /dev/null
    deadline=$(($(date +%s) + SAVE_SECONDS))
    while sleep 0.2 && [ "$(ask lastsave)" = "$before" ]; do
        [ "$(state rdb_bgsave_in_progress)$(state rdb_last_bgsave_status)" != 0err ] || fail 'the server cannot write its RDB file'
        [ "$(date +%s)" -lt "$deadline" ] || fail "the server has not written its RDB file within $SAVE_SECONDS s"
    done
}

prepare() {
    directory=$(setting dir)
    [ "$directory" ] || fail 'the server refuses CONFIG GET'
    rdb=$directory/$(setting dbfilename)
    if [ "$(state aof_enabled)" = 1 ]; then
        # After a start from the append-only file, no change is counted, and the RDB file may be of any age.
        save
        name=$(setting appendfilename) folder=$(setting appenddirname)
        printf '%s\n' "$rdb" "$directory/${name:-appendonly.aof}" ${folder:+"$directory/$folder"}
    elif [ "$(setting save)" ] && [ "$(state rdb_changes_since_last_save)" != 0 ]; then
        save
    fi
}

case $1 in
    ready) ;;
    prepare) prepare ;;
esac
