#!/bin/bash
# Lays out /image as Alpine does, around the PostgreSQL in its usr/local. As there, /usr/local/sbin does not exist.
set -euo pipefail
cd /image

main() {
    mkdir -p bin docker-entrypoint-initdb.d etc lib opt/gnu root run sbin usr/{bin,lib,share} var/lib
    ln -s ../run var/run
    printf '%s\n' root:x:0:0::/root:/bin/sh postgres:x:70:70::/var/lib/postgresql:/bin/sh nobody:x:65534:65534::/: > etc/passwd
    printf '%s\n' root:x:0: postgres:x:70: nobody:x:65534: > etc/group
    cp -L /lib/ld-musl-*.so.1 lib/
    ln -s /lib/ld-musl-*.so.1 usr/bin/ldd
    arrange_postgres
    add_programs
}

arrange_postgres() {
    chmod +x usr/local/bin/*
    cp /usr/local/bin/docker-entrypoint.sh usr/local/bin/
    cp -a /usr/share/zoneinfo usr/share/
    find usr/local/lib -name 'lib*.so.*' ! -name 'libp[gq]*' ! -name 'libecpg*' -exec mv -t usr/lib {} +
    mkdir usr/share/icu
    mv usr/local/share/icu usr/share/icu/74.2
    sed -i "s/^#listen_addresses = 'localhost'/listen_addresses = '*'/" usr/local/share/postgresql.conf.sample
    # This build has its socket in /tmp. A name of the same length leads to the folder of the official image.
    LC_ALL=C sed -i 's|\x00/tmp\x00|\x00/.pg\x00|' usr/local/bin/postgres usr/local/lib/libpq.so*
    ln -s var/run/postgresql .pg
}

add_programs() {
    local name
    # Debian builds BusyBox without Alpine's cksum, flock and nice.
    for name in bash busybox cksum flock gosu nice zstd; do copy_program "$name" bin; done
    copy_program pgbouncer opt
    for name in $(busybox --list | grep -vE '^(xz|dpkg.*)$'); do
        [ -e "bin/$name" ] || ln -s busybox "bin/$name"
    done
    ln -s /bin/env usr/bin/env
}

# copy_program NAME FOLDER: from Debian. Its glibc is in /opt/gnu, where no other program finds it.
copy_program() {
    local libraries
    cp -L "$(command -v "$1")" "$2/"
    mapfile -t libraries < <(ldd "$2/$1" | grep -o '/[^ ]*')
    ((${#libraries[@]})) || return 0
    cp -L "${libraries[@]}" opt/gnu/
    patchelf --set-interpreter "/$(echo opt/gnu/ld-linux*)" "$2/$1"
    patchelf --force-rpath --set-rpath /opt/gnu "$2/$1"
}

main
