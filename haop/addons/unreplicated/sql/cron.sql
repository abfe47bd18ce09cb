-- Which active jobs of pg_cron depend on the node that runs them? One row for each: its kind and its name. Needs a
-- superuser.
SELECT CASE WHEN workers THEN 'remote job' ELSE 'job with login' END, coalesce(to_jsonb(job) ->> 'jobname', jobid::text)
FROM cron.job, CAST(current_setting('cron.use_background_workers', true) AS boolean) AS workers
WHERE active AND coalesce(current_setting('cron.launch_active_jobs', true), 'on')::boolean
    AND NOT (workers AND nodename ~ '^(localhost|127[.]0[.]0[.]1|::1|/.*|)$')
    AND workers IS NOT NULL  -- null: the library is not loaded
ORDER BY jobid
