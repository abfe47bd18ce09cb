# The application is the role postgres, and the folder has an override file already.
services:
  app:
    image: haop-test-mediawiki
    init: true
    restart: always
    depends_on:
      db:
        condition: service_healthy
    environment:
      DB_HOST: db
      DB_NAME: my_wiki
      DB_USER: postgres
      DB_PASSWORD: of-the-database
      ADMIN_PASSWORD: of-the-administrator
    volumes:
      - settings:/etc/mediawiki
  db:
    image: postgres:17
    restart: always
    environment:
      POSTGRES_DB: my_wiki
      POSTGRES_PASSWORD: of-the-database
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -U postgres -d my_wiki
      interval: 2s
      timeout: 5s
      retries: 30
volumes:
  db:
  settings:
