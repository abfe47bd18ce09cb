-- Can this server write to its disk? Fails with disk_full (53100) if it cannot: the rows, half a megabyte, exceed
-- work_mem and go to a temporary file. Writes no WAL, and works on a standby. PostgreSQL 15 and newer; needs a superuser.
-- Sent as one text, it is one transaction. In psql: --single-transaction.
SET LOCAL work_mem = '64kB';
SET LOCAL temp_tablespaces = '';
SET LOCAL temp_file_limit = -1;
SET LOCAL log_temp_files = -1;
SELECT count(*) FROM unnest(array_fill(repeat('x', 1024), ARRAY[512]))
