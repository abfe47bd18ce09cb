"""A minimal feature: a table of haop.toml with its sidecar, and hooks."""
