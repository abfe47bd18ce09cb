#!/bin/bash
# Process 1 of the server's namespaces: mounts its disks, then becomes its systemd. It shares this machine's kernel.
#   boot.sh FOLDER BACKUP_MOUNT INIT...
set -euo pipefail
folder=$1 backup_mount=$2
[ $$ = 1 ] # never in the machine's own namespaces

mkdir -p "$folder/mounted"
mount -o loop "$folder/root.raw" "$folder/mounted"
cd "$folder/mounted"
mkdir -p ".$backup_mount" outside old
mount -o loop "$folder/backups.raw" ".$backup_mount"
mount --bind "$folder/outside" outside

# The kernel's settings are read-only, except for those of the server's own network.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
for path in proc/sys proc/sysrq-trigger; do
    if [ -e "$path" ]; then
        mount --rbind "$path" "$path"
        mount -o remount,bind,ro "$path"
    fi
done
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 none sys/fs/cgroup

mount -t tmpfs -o mode=755 none dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666,gid=5 none dev/pts
ln -s pts/ptmx dev/ptmx

ip link set lo up # its only network device
echo "nameserver 172.17.0.1" > etc/resolv.conf # its own docker0: without one, Docker would try public servers
pivot_root . old
/usr/bin/umount --lazy /old
/usr/bin/mount --make-rshared /
exec "${@:3}"
