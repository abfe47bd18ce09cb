"""The names of the files and folders of a project."""

CONFIG, ENV, STACK = "haop.toml", ".env", "stack"
ENDPOINT_CLIENT = "endpoint/client.sh"  # in STACK
ID_KEY = "CLUSTER_ID"  # in ENV
