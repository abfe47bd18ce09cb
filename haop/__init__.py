"""haop: High-Availability Operations for PostgreSQL."""

__version__ = "0.5.0"
