-- Gives the existing roles the verifiers of the JSON object in HAOP_VERIFIERS. For psql; needs a superuser.
SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
SET log_min_duration_sample = -1; SET log_transaction_sample_rate = 0;
\getenv verifiers HAOP_VERIFIERS
SELECT format('ALTER ROLE %I PASSWORD %L', key, value)
FROM json_each_text(:'verifiers') JOIN pg_authid ON rolname = key WHERE rolpassword IS DISTINCT FROM value \gexec
