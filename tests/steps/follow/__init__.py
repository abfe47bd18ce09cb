"""A cluster with a second machine."""
