"""The sync of the application's files to a follower."""
