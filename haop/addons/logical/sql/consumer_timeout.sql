-- Gives logical consumers PostgreSQL's default wal_sender_timeout: haop's short one is meant for standbys, and would
-- disconnect a consumer that is only slow. Settings of roles do not apply to physical replication. An operator's own value,
-- in a file or for all roles, stays in effect; haop knows its own by the spelling. PostgreSQL 15 and newer.
DO $$
DECLARE
    is_configured boolean := (SELECT count(*) > 1 FROM pg_file_settings WHERE lower(name) = 'wal_sender_timeout');
    of_all_roles text := (
        SELECT setting FROM pg_db_role_setting, unnest(setconfig) AS setting
        WHERE setdatabase = 0 AND setrole = 0 AND starts_with(setting, 'wal_sender_timeout='));
BEGIN
    SET LOCAL synchronous_commit = local;
    IF of_all_roles IS NULL AND NOT is_configured THEN
        ALTER ROLE ALL SET wal_sender_timeout = '60000ms';
    ELSIF of_all_roles = 'wal_sender_timeout=60000ms' AND is_configured THEN
        ALTER ROLE ALL RESET wal_sender_timeout;
    END IF;
END $$
