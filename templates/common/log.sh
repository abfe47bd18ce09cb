# --- The log.

log_line() {  # level, text: in the format of PostgreSQL's log
    stamp=$(date -u '+%Y-%m-%d %H:%M:%S.%3N')
    case $stamp in *N | *.) stamp=${stamp%.*}.999 ;; esac  # this date has no milliseconds
    printf '%s UTC [%s] %s:  haop: %s\n' "$stamp" "$$" "$1" "$2"
}
