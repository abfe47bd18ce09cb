-- Creates the function with which the backup service makes a protected server keep the WAL that is not archived yet. For psql
-- in haop_maintenance, after setup.sql; needs a superuser, and is safe to run again.
--
-- The slot is temporary, so it ends with the caller's session. The function returns a sentence when it lets go of the WAL.
-- Only a program can tell the free space, and only a superuser may start one: the caller chooses no part of the command.
-- The name begins with haop, because the load of a pg_dumpall reports it, and the owner must see whose it is.
CREATE OR REPLACE FUNCTION public.haop_hold_wal(archived pg_lsn) RETURNS SETOF text
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
    held_kib bigint := (pg_current_wal_lsn() - archived) / 1024;
    held_from pg_lsn := restart_lsn FROM pg_replication_slots WHERE slot_name = 'haop_hold';
    usual_kib bigint := 2 * pg_size_bytes(current_setting('wal_segment_size')) / 1024;
BEGIN
    -- The held WAL may take a quarter of the space that would be free without it. The programs ignore the signals of a
    -- shutdown, because a server that is process 1 takes the death of an orphan for a crash.
    IF held_kib > usual_kib THEN
        BEGIN
            EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L',
                format($$trap '' INT TERM; df -Pk pg_wal/ | awk 'END { exit !($4 >= %s) }'$$, 3 * held_kib));
        EXCEPTION WHEN OTHERS THEN  -- Unknown space counts as none, because a gap does less harm than a full disk.
            IF held_from IS NOT NULL THEN
                PERFORM pg_drop_replication_slot('haop_hold');
                RETURN NEXT format('%s of WAL are not archived, which is over a quarter of the free space, or df has failed: '
                    'the server may remove them', pg_size_pretty(1024 * held_kib));
            END IF;
            RETURN;
        END;
    END IF;
    IF held_from IS NULL THEN
        PERFORM pg_create_physical_replication_slot('haop_hold', true, true);
    ELSIF archived > held_from THEN
        PERFORM pg_replication_slot_advance('haop_hold', archived);
    END IF;
END
$function$;
REVOKE ALL ON FUNCTION public.haop_hold_wal FROM PUBLIC;
GRANT EXECUTE ON FUNCTION public.haop_hold_wal TO :"replicator";
