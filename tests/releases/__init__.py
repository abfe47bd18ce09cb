"""Backups of real clusters, and restores of them."""
