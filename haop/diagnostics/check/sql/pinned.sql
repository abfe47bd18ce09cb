-- Settings for comparing tables: equal values have equal text on all nodes, and are read from the table itself, not
-- from an index. They complement the settings of every haop session. PostgreSQL 15 and newer.
SET xmlbinary = 'base64';
SET lc_monetary = 'C';
SET enable_indexscan = off;
SET enable_indexonlyscan = off;
SET enable_bitmapscan = off;
SET jit = off;
-- For a hundred small tables, starting parallel workers would take ten times as long as reading. A large table is still
-- read in parallel.
SET enable_parallel_append = off;
-- Read only tables, even if one is replaced by a view meanwhile: a view could run its owner's functions with the
-- reader's rights, and so could constraints. Minor versions before August 2024 do not have this setting
-- (CVE-2024-7348).
SET restrict_nonsystem_relation_kind = 'view, foreign-table';
SET constraint_exclusion = off;
-- Do not wait long for a lock; the token does not need a synchronous standby.
SET lock_timeout = '200ms';
SET synchronous_commit = local;
