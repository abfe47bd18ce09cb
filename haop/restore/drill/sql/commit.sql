-- In haop_maintenance. A standby that is away must not hold the drill's commit up.
SET synchronous_commit = local;
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS public.offsite_drill (token text NOT NULL, at timestamptz NOT NULL DEFAULT now());
DELETE FROM public.offsite_drill WHERE at < now() - interval '7 days';
