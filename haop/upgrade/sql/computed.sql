-- What does the restore of a dump of this database compute again, besides indexes?
SELECT format('the generated column %s.%I', attrelid::regclass, attname) FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid
WHERE attgenerated = 's' AND NOT attisdropped AND relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't'
UNION ALL SELECT format('the materialised view %s', oid::regclass) FROM pg_class WHERE relkind = 'm' AND relispopulated
ORDER BY 1
