# The application's files and its database are in folders beside this file, and no service has a health check.
services:
  app:
    image: haop-test-gitea
    restart: always
    ports:
      - 3000:3000
    depends_on:
      - db
    environment:
      - DB_PASSWORD=of-the-database
      - ADMIN_PASSWORD=of-the-administrator
    volumes:
      - ./gitea:/data
      - /etc/localtime:/etc/localtime:ro
  db:
    image: postgres:18
    restart: always
    environment:
      - POSTGRES_USER=gitea
      - POSTGRES_PASSWORD=of-the-database
      - POSTGRES_DB=gitea
    volumes:
      - ./postgres:/var/lib/postgresql
