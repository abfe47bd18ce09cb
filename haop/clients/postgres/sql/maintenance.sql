-- The statement that creates the database of haop's sessions; no row if it exists. PostgreSQL 15 and newer.
-- A template cannot be dropped, also not by the script of pg_dumpall --clean. It admits only superusers until roles.sql
-- has made the grants in it. Role 10 is the superuser of initdb.
SELECT format('CREATE DATABASE haop_maintenance OWNER %I TEMPLATE template0 IS_TEMPLATE true CONNECTION LIMIT 0',
    pg_get_userbyid(10))
WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'haop_maintenance')
