-- The functions of pg_buffercache and pg_prewarm, for as long as this session lasts. Needs a superuser.
CREATE FUNCTION pg_temp.haop_cached() RETURNS SETOF record LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache_pages';
CREATE FUNCTION pg_temp.haop_load(regclass, text, text, bigint, bigint) RETURNS bigint
    LANGUAGE c AS '$libdir/pg_prewarm', 'pg_prewarm';
REVOKE ALL ON FUNCTION pg_temp.haop_cached, pg_temp.haop_load FROM PUBLIC;
