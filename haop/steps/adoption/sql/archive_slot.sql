-- Creates the archive's slot just before a protected container stops: the cluster's archive starts only after the clones.
-- The temporary slot haop_adoption has kept the WAL since the container's archive stopped, unless haop was killed.
SELECT CASE
    WHEN 'haop_archive' = ANY(names) THEN NULL
    WHEN 'haop_adoption' = ANY(names) THEN pg_copy_physical_replication_slot('haop_adoption', 'haop_archive', false)::text
    ELSE pg_create_physical_replication_slot('haop_archive', true)::text
END
FROM (SELECT array_agg(slot_name) AS names FROM pg_replication_slots) AS slots
