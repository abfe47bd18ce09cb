#!/bin/sh
# Simulates one machine with Docker and sshd, in its own namespaces.
#   unshare -m -n -u -p -f --mount-proc sh host.sh NAME ADDRESS FOLDER [COMMAND OF THE ENGINE...]
# The caller adds the network device eth0. The log goes to standard output.
set -eu
name=$1 address=$2 folder=$3
shift 3

hostname "$name"
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/sshd /run/lock
until ip link show eth0 > /dev/null 2>&1; do sleep 0.02; done
ip link set lo up
# A fixed MAC for each address: other hosts keep it in their ARP caches while this host is off.
ip link set eth0 address "$(printf '02:00:00:00:00:%02x' "${address##*.}")"
ip addr add "$address/24" dev eth0
ip link set eth0 up

# The default key exchange takes ten times the CPU.
/usr/sbin/sshd -f /dev/null -h "${folder%/*}/host_key" -o PidFile=/run/sshd.pid -o StrictModes=no -o UsePAM=no \
    -o KexAlgorithms=curve25519-sha256 \
    -o AuthorizedKeysFile="${folder%/*}/id.pub" -o PermitRootLogin=prohibit-password -o PasswordAuthentication=no
# By default containers use the host's network.
if [ "$#" = 0 ]; then set -- dockerd --bridge none --iptables=false --ip6tables=false --storage-driver overlay2; fi
exec "$@" --data-root "$folder/docker" --exec-root /run/docker --pidfile /run/docker.pid -H unix:///run/docker.sock
