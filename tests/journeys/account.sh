#!/bin/sh
# Starts the Docker daemon of a host that has its own accounts, /srv and /var/lib.
#   sh account.sh DOCKERD... --data-root FOLDER/docker ...
set -eu

previous=
for argument; do
    if [ "$previous" = --data-root ]; then own=${argument%/*}/own; fi
    previous=$argument
done
for folder in /srv /var/lib; do
    mkdir -p "$own$folder"
    mount --bind "$own$folder" $folder
done
mkdir -p "$own/etc"
for file in /etc/passwd /etc/group; do
    if [ ! -e "$own$file" ]; then cp $file "$own$file"; fi
    mount --bind "$own$file" $file
done
exec "$@"
