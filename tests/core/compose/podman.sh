#!/bin/sh
# Serves Docker's API with Podman on a test host: podman.sh FOLDER --data-root DIR [other options of dockerd, ignored]
set -eu
programs=$1/usr root=$3
mkdir -p "$root"
rm -rf "$root/libpod" "$root/db.sql"  # the disk was copied from another path
cat >/run/storage.conf <<END
[storage]
driver = "overlay"
graphroot = "$root"
runroot = "/run/containers/storage"
END
cat >/run/containers.conf <<END
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=20000:20000"]
log_driver = "k8s-file"
init_path = "$programs/bin/catatonit"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
conmon_path = ["$programs/bin/conmon"]
helper_binaries_dir = ["$programs/lib/podman", "$programs/bin"]
END
mkdir -p /run/home/.config/containers
echo '{"default": [{"type": "insecureAcceptAnything"}]}' >/run/home/.config/containers/policy.json
export CONTAINERS_CONF=/run/containers.conf CONTAINERS_STORAGE_CONF=/run/storage.conf HOME=/run/home
exec "$programs/bin/catatonit" -- "$programs/bin/podman" system service --time 0 unix:///run/docker.sock
