"""The keys of a reading. `haop status` needs them without `reading.py`, which loads the code of adoptions.

A key is that of Compose, such as `mem_limit`, or a kind and a name: `setting work_mem`, `mount /import`,
`variable TZ`, `network shop_default`.
"""

SETTING, MOUNT, VARIABLE, NETWORK = "setting", "mount", "variable", "network"
DEFAULT_NETWORK = "default network"


def kind_of(key: str) -> str:
    return key.partition(" ")[0]


def name_of(key: str) -> str:
    return key.partition(" ")[2]
