"""The versions of PostgreSQL that tests run on."""

OLDEST, NEWEST = 15, 18
