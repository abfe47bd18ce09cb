# Stand-in for an image that has only Debian's own packages: on Debian 12, PgBouncer 1.18.
FROM postgres:15
LABEL org.haop.test-double="true"

RUN rm /etc/apt/sources.list.d/pgdg.list
