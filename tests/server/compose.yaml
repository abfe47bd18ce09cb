# The application: it inserts four rows a second, and appends each acknowledged one to the ledger, with its timeline.
services:
  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: only-for-this-test
    volumes: ["data:/var/lib/postgresql/data"]
  writer:
    image: postgres:17
    restart: unless-stopped
    init: true
    stop_signal: SIGTERM
    depends_on: [db]
    volumes: ["/outside:/outside"]
    environment: { PGHOST: db, PGUSER: shop, PGPASSWORD: only-for-this-test, PGCONNECT_TIMEOUT: "20" }
    entrypoint:
      - sh
      - -c
      - |
        while sleep 1; do psql -qAt -v ON_ERROR_STOP=1 >>/outside/ledger <<'END'
        CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
        INSERT INTO orders DEFAULT VALUES RETURNING id, left(pg_walfile_name(pg_current_wal_lsn()), 8) \watch 0.25
        END
        done
volumes:
  data:
