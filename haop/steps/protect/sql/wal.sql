-- The identity of a primary, and a part of one WAL segment, as one JSON object. It writes nothing.
-- For psql of any version that a container may get; needs a superuser. server.py sets the three variables.
SELECT json_build_object(
    'system', (SELECT system_identifier::text FROM pg_control_system()),
    'major', current_setting('server_version_num')::int / 10000,
    'timeline', ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int,
    'history', pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', 0, 1000000, true),
    'position', pg_current_wal_lsn() - '0/0',
    'content', encode(pg_read_binary_file('pg_wal/' || nullif(:'segment', ''), :offset, :length, true), 'hex'),
    'has_roles', to_regrole('haop_roles') IS NOT NULL,
    'started', extract(epoch FROM pg_postmaster_start_time())::text,
    'port', current_setting('port')::int)
