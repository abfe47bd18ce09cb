"""Resumes Patroni when the lease of `haop guard pause --for` has ended."""

import json

from haop.agent.etcd import Keys

FLAG = "haop_pause_ends"  # in Patroni's configuration
KEY = "pause-timer"


def resume_if_due(keys: Keys) -> bool:
    """End a timed pause of Patroni whose lease has expired, and return whether the pause was ended.

    Raises `RequestFailed` if etcd does not answer.
    """
    found = keys.read("config", KEY)
    config = json.loads(found["config"].value) if "config" in found else {}
    if KEY in found or not config.get(FLAG):
        return False
    resumed = {name: value for name, value in config.items() if name not in {"pause", FLAG}}
    return keys.write({"config": json.dumps(resumed)}, ("config", KEY), found)
