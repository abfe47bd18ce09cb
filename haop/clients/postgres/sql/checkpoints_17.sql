-- Timed and requested checkpoints. PostgreSQL 17 and newer.
SELECT num_timed AS timed, num_requested AS requested FROM pg_stat_checkpointer
