-- That function may call the owner's code, which could leave a SET ROLE with RESET ROLE. PostgreSQL refreshes a materialized
-- view as its owner, and lets no code change the role or leave anything behind in the session.
-- haop backup changes recognises haop's own commit by this view without columns, which goes again with its schema.
CREATE MATERIALIZED VIEW {scratch}.as_owner AS SELECT WHERE {scratch}.{function}({arguments}) WITH NO DATA;
ALTER MATERIALIZED VIEW {scratch}.as_owner OWNER TO {owner};
GRANT EXECUTE ON FUNCTION {scratch}.{function} TO {owner};
