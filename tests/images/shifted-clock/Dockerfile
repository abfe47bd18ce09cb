# PostgreSQL 17 whose programs see a wall clock that is ahead by as many seconds as the file /dev/shm/seconds-ahead has bytes.
FROM postgres:17 AS build
WORKDIR /build
# No pinned versions (DL3008): they follow the Debian suite.
# hadolint ignore=DL3008
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends gcc libc6-dev && rm -rf /var/lib/apt/lists/*
COPY shifted_clock.c .
RUN gcc -shared -fPIC -o shifted_clock.so shifted_clock.c

FROM postgres:17
COPY --from=build /build/shifted_clock.so /usr/local/lib/
RUN echo /usr/local/lib/shifted_clock.so >/etc/ld.so.preload
