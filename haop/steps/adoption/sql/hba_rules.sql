-- Stands in for the view pg_hba_file_rules, which PostgreSQL 9.6 lacks.
SELECT line_number, word[1] AS type, string_to_array(word[2], ',') AS database, string_to_array(word[3], ',') AS user_name,
    CASE WHEN word[1] <> 'local' THEN split_part(word[4], '/', 1) END AS address,
    CASE WHEN has_mask THEN word[5] WHEN word[4] LIKE '%/%' THEN host(netmask(word[4]::inet)) END AS netmask,
    word[CASE WHEN word[1] = 'local' THEN 4 WHEN has_mask THEN 6 ELSE 5 END] AS auth_method, NULL::text AS error,
    word[5:] AS options
FROM regexp_split_to_table(pg_read_file(current_setting('hba_file')), '\n') WITH ORDINALITY AS file (line, line_number),
    regexp_split_to_array(regexp_replace(line, '^\s+|\s*(#.*)?$', '', 'g'), '\s+') AS word,
    LATERAL (SELECT word[1] <> 'local' AND word[5] ~ '[.:]' AS has_mask) AS mask
WHERE word[1] <> ''
