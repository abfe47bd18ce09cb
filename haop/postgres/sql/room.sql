-- Can this server write to its disk? Fails with disk_full (53100) if it cannot: the rows, half a megabyte, exceed
-- work_mem and go to a temporary file. Writes no WAL, and works on a standby. PostgreSQL 15 and newer; needs a superuser.
SET work_mem = '64kB';
SET temp_tablespaces = '';
SET temp_file_limit = -1;
SET log_temp_files = -1;
SELECT count(*) FROM unnest(array_fill(repeat('x', 1024), ARRAY[512]))
