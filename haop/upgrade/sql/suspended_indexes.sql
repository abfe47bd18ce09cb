-- Which of the indexes that `suspend_indexes.sql` has taken out of service are not rebuilt yet?
SELECT indexrelid::regclass::text FROM pg_index
WHERE NOT indisvalid AND indexrelid = ANY (nullif(current_setting('haop.suspended_indexes', true), '')::oid[])
