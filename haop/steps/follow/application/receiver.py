"""Starts the receiver of the file sync. Existing containers have this module's name in their command, so it stays."""

from haop.steps.file_sync.receiver import main

if __name__ == "__main__":
    main()
