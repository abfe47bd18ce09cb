-- The values that a column has in rows whose writer gave it none: that of the rows which are older than the column, and
-- its default if that is a constant. PostgreSQL 15 and newer.
SELECT (attmissingval::text::text[])[1], pg_get_expr(adbin, adrelid)
FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE attrelid = %s AND attnum = %s
