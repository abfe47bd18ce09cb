"""The endpoint: one address for the primary."""
