-- Opens the session in which roles.sql runs. For psql and PostgreSQL 15 and newer; needs a superuser.
-- The variable HAOP_ROLE_SETTINGS is a JSON object of the settings that roles.sql reads, without the prefix "haop.".
\connect haop_maintenance
-- The verifiers must not reach the log.
SET log_statement = 'none'; SET log_min_error_statement = 'panic'; SET log_min_duration_statement = -1;
\getenv settings HAOP_ROLE_SETTINGS
SELECT count(set_config('haop.' || key, value, false)) AS settings FROM json_each_text(:'settings') \gset
