# The application is the bootstrap superuser, and has its database in a URL.
services:
  app:
    image: haop-test-miniflux
    ports:
      - 127.0.0.1::8080
    depends_on:
      db:
        condition: service_healthy
    environment:
      - DATABASE_URL=postgres://miniflux:of-the-database@db/miniflux?sslmode=disable
      - RUN_MIGRATIONS=1
      - CREATE_ADMIN=1
      - ADMIN_USERNAME=admin
      - ADMIN_PASSWORD=of-the-administrator
  db:
    image: postgres:18
    environment:
      - POSTGRES_USER=miniflux
      - POSTGRES_PASSWORD=of-the-database
      - POSTGRES_DB=miniflux
    volumes:
      - miniflux-db:/var/lib/postgresql
    healthcheck:
      test: [CMD, pg_isready, -U, miniflux]
      interval: 3s
      start_period: 30s
volumes:
  miniflux-db:
