-- Advances the sequences of a restored database to the numbers that haop.former lists as OID:NAME:LAST. The temporary
-- table result gets a line for each: "raised", "same", or "unknown" and its name. PostgreSQL 15 and newer. A sequence is found by its OID, in case it
-- was renamed, and by its name, in case it was created anew.
{position}
CREATE TEMP TABLE result AS
WITH former AS (
    SELECT split_part(each, ':', 1)::oid AS oid, split_part(each, ':', 2) AS name, split_part(each, ':', 3)::numeric AS last
    FROM regexp_split_to_table(current_setting('haop.former'), ' ') AS each WHERE each <> ''
), restored AS MATERIALIZED (
{sequences}
), highest AS MATERIALIZED (
    SELECT oid, seqincrement, bool_or(is_known) AS is_known, CASE WHEN seqincrement > 0
        THEN max(last) FILTER (WHERE last BETWEEN seqmin AND seqmax) ELSE min(last) FILTER (WHERE last BETWEEN seqmin AND seqmax)
    END AS last
    FROM (
        SELECT restored.oid, former.last, former.oid IS NOT NULL FROM restored LEFT JOIN former USING (oid)
        UNION ALL SELECT restored.oid, former.last, true FROM restored JOIN former USING (name)
    ) AS found (oid, last, is_known) JOIN pg_sequence ON seqrelid = oid GROUP BY oid, seqincrement
)
SELECT CASE
    WHEN NOT is_known THEN 'unknown ' || encode(textsend(oid::regclass::text), 'hex')
    WHEN (last - pg_temp.position(oid, seqincrement)) * seqincrement > 0 THEN 'raised ' || setval(oid, last::bigint)
    ELSE 'same' END
FROM highest;
