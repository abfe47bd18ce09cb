-- Which rules and errors does the server see in its pg_hba.conf? One row per line. PostgreSQL 15 and newer.
SELECT
    line_number AS line,
    coalesce(type, '') AS kind,
    coalesce(database, '{}') AS databases,
    coalesce(address, '') AS address,
    coalesce(auth_method, '') AS method,
    error,
    concat_ws(' ', type, array_to_string(database, ','), array_to_string(user_name, ','), address, netmask) AS text
FROM pg_hba_file_rules
ORDER BY line_number
