"""The names of the files and folders of a project."""

from haop.state.core.configuration import APPLIED

CONFIG, ENV, STATE, STACK = "haop.toml", ".env", ".haop", "stack"
CURRENT, NEXT = ".current", ".new"  # see `haop.project.applied`
APPLIED_CONFIGURATION = f"{APPLIED.name}/project/{CURRENT}"  # among the records
GUEST_CLIENT = "endpoint/client.sh"  # in STACK
ID_KEY = "CLUSTER_ID"  # in ENV
