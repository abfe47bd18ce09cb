"""haop: High-Availability Operations for PostgreSQL."""

__version__ = "0.7.0.dev0"
