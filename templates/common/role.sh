# --- The role of a node, as the endpoint and the pooler ask for it.

# A server that runs on fenced data may look like a primary. The caller needs a grant for this function.
fence_test() { echo "(pg_stat_file('FENCED.txt', true)).size IS NOT NULL"; }

# Prints an SQL expression for three words: the role, then a primary's timeline in hexadecimal and its LSN, else 0 0.
# The roles are "fenced", "closed" while ids are skipped ahead, "primary", "standby" while it receives WAL, and else "alone".
role_expression() {  # an expression with the result of fence_test
    echo "CASE WHEN $1 THEN 'fenced 0 0'
WHEN current_setting('haop.logins_closed', true) <> '' THEN 'closed 0 0'
WHEN NOT pg_is_in_recovery() THEN 'primary ' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || ' ' || pg_current_wal_lsn()
WHEN EXISTS (SELECT FROM pg_stat_wal_receiver) THEN 'standby 0 0' ELSE 'alone 0 0' END"
}
