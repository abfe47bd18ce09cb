-- Written by haop restore table. Moves restored objects back in one transaction: if a statement fails, nothing changes.
-- To do without an object, delete its EXECUTE statements, or its row in the list of foreign keys.
{summary}
\set ON_ERROR_STOP on
\set QUIET on
SET client_encoding = UTF8;
{transaction}
