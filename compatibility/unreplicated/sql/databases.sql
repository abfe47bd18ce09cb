-- Which databases accept connections? Not the templates, which cannot be copied while a session is in them, nor what an
-- interrupted DROP DATABASE has left.
SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 ORDER BY 1
