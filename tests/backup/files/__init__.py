"""The backup of the application's files."""
