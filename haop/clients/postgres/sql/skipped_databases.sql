-- In which databases can clients have used a sequence? Not in template1, which cannot be copied while a session is in it.
-- A name is returned as its bytes, because it has the encoding of the database from which it was created.
SELECT convert_to(datname::text, 'SQL_ASCII') FROM pg_database
WHERE datallowconn AND datname <> 'template1' AND datconnlimit <> -2
