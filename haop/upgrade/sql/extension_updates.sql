-- Which extensions of this database are older than their files, and which statement updates each?
SELECT name::text, format('ALTER EXTENSION %I UPDATE', name) FROM pg_available_extensions
WHERE installed_version <> default_version ORDER BY 1
