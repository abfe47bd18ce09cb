-- The configuration files that turn default_transaction_read_only on, and 'command' if the server's options name it.
-- pg_settings cannot tell: haop's own sessions override the setting. Needs a superuser.
SELECT sourcefile FROM pg_file_settings
WHERE lower(name) = 'default_transaction_read_only' AND setting ~* '^(on|t|y|1)'
UNION
SELECT 'command' WHERE pg_read_file('postmaster.opts') ~* 'default.transaction.read.only=(on|t|y|1)'
