"""What becomes of each key of the adopted Compose service, and of each of its variables. Pure."""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any


class KeyHandling(StrEnum):
    """How an adoption treats a key of the Compose service."""

    NODES = "the nodes get it"
    ENDPOINT = "it describes the service, which is the endpoint"
    NAMED = "the nodes do not get it, and the plan says so"
    CHECKED = "some of its values are refused"
    REFUSED = "it is refused"


_KEYS = {
    KeyHandling.NODES: """
        build command cpus deploy dns dns_search env_file environment extra_hosts image mem_limit platform
        shm_size volumes""",
    KeyHandling.ENDPOINT: """
        annotations attach container_name depends_on develop domainname expose extends healthcheck hostname init
        label_file labels mac_address networks ports profiles pull_policy pull_refresh_after restart scale
        stdin_open stop_grace_period stop_signal tty working_dir""",
    KeyHandling.NAMED: """
        blkio_config cap_add cap_drop cgroup cgroup_parent configs cpu_count cpu_percent cpu_period cpu_quota
        cpu_rt_period cpu_rt_runtime cpu_shares cpuset credential_spec device_cgroup_rules devices dns_opt
        entrypoint external_links gpus group_add ipc isolation links logging mem_reservation mem_swappiness
        memswap_limit models oom_kill_disable oom_score_adj pid pids_limit post_start pre_stop privileged
        read_only runtime secrets security_opt storage_opt sysctls tmpfs ulimits uts""",
    KeyHandling.CHECKED: "network_mode user",
    KeyHandling.REFUSED: "provider use_api_socket userns_mode volumes_from",
}
KEYS = {key: fate for fate, keys in _KEYS.items() for key in keys.split()}

# The variables of the official image. Each of the first three may be in a file, which NAME_FILE names.
READ_VARIABLES = ("POSTGRES_USER", "POSTGRES_DB", "POSTGRES_PASSWORD")
# The others act only when a database is created; what they have done is in its files. Those of libpq are for the
# clients in the service; the server would pass them on to its replication.
_NOT_FOR_SERVERS = re.compile(
    r"POSTGRES_(USER|DB|PASSWORD|INITDB_ARGS|INITDB_WALDIR|HOST_AUTH_METHOD)(_FILE)?|HAOP_.*|HOME|HOSTNAME|container"
    r"|PG(APPNAME|CHANNELBINDING|CLIENTENCODING|CONNECT_TIMEOUT|DATA|DATABASE|DATESTYLE|GSS.*|HOST|HOSTADDR|OPTIONS"
    r"|PASSFILE|PASSWORD|PORT|REQUIRE.*|SERVICE.*|SSL.*|TARGETSESSIONATTRS|TZ|USER)"
)


def keys_with_handling(config: Mapping[str, Any], fate: KeyHandling) -> list[str]:
    """Return the keys set in a Compose service that an adoption treats as `fate` says, such as the refused keys.

    An unknown key counts as `NAMED`: the nodes do not get it, and the plan says so.
    """
    found = {key for key, value in config.items() if value and not key.startswith("x-")}
    keys = [key for key in found if KEYS.get(key, KeyHandling.NAMED) is fate]
    has_reservations = config.get("deploy", {}).get("resources", {}).get("reservations")
    return sorted(
        [*keys, *(["deploy.resources.reservations"] if has_reservations and fate is KeyHandling.NAMED else [])]
    )


def server_variables(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that a server or its extensions may read.

    >>> server_variables({"TZ": "Asia/Tokyo", "PGTZ": "Asia/Tokyo", "POSTGRES_DB": "shop", "PGSODIUM_KEY": "k"})
    {'TZ': 'Asia/Tokyo', 'PGSODIUM_KEY': 'k'}
    """
    return {name: value for name, value in variables.items() if not _NOT_FOR_SERVERS.fullmatch(name)}
