#!/bin/sh
# Starts the Docker daemon of a twin's host, with its own /var/lib and /srv, and a registry on its loopback.
#   sh boot.sh REGISTRY-PROGRAM REGISTRY-SETTINGS DOCKERD... --data-root FOLDER/docker ...
set -eu
registry=$1 settings=$2
shift 2

previous=
for argument; do
    if [ "$previous" = --data-root ]; then folder=${argument%/*}; fi
    previous=$argument
done
mkdir -p "$folder/var-lib" "$folder/srv"
mount --bind "$folder/var-lib" /var/lib
mount --bind "$folder/srv" /srv

"$registry" serve "$settings" > "$folder/registry.log" 2>&1 &
until ss -Hltn src 127.0.0.1 | grep -q .; do sleep 0.02; done
exec "$@"
