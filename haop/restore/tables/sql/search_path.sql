-- Sets the search path to those of these schemas in which no other user can create a function that shadows the owner's.
-- PostgreSQL 15 and newer.
SELECT set_config('search_path', coalesce(string_agg(quote_ident(nspname), ', ' ORDER BY place), ''), true)
FROM unnest(%(schemas)s::text[]) WITH ORDINALITY AS list (name, place) JOIN pg_namespace ON nspname = name
WHERE NOT EXISTS (
    SELECT FROM pg_roles WHERE rolcanlogin AND rolname <> current_user AND NOT pg_has_role(oid, %(owner)s::name, 'MEMBER')
        AND has_schema_privilege(oid, pg_namespace.oid, 'CREATE')
)
