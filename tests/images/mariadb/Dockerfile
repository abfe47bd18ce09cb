# A test double of the official mariadb image, for machines that reach a Debian mirror but no image registry.
FROM debian:trixie-slim
LABEL org.haop.test-double="true"

# No pinned versions (DL3008): a double follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    groupadd --system --gid 999 mysql; \
    useradd --system --uid 999 --gid mysql --home-dir /var/lib/mysql --no-create-home mysql; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends mariadb-server; \
    rm -rf /var/lib/apt/lists/* /var/lib/mysql /var/lib/mariadb /etc/mysql/mariadb.conf.d/*; \
    printf '[mariadbd]\ndatadir=/var/lib/mysql\nskip-name-resolve\ninnodb-log-file-size=8M\n' > /etc/mysql/mariadb.conf.d/50-server.cnf; \
    install -d -o mysql -g mysql /var/lib/mysql; \
    install -d -o mysql -g mysql -m 1777 /run/mysqld; \
    mkdir /docker-entrypoint-initdb.d

COPY docker-entrypoint.sh /usr/local/bin/
VOLUME /var/lib/mysql
EXPOSE 3306
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mariadbd"]
