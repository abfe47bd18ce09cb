"""Scripts for the container of the offsite service, which let its timers expire at once."""

# The service's loops pause for a minute, or until these files are gone. The second round begins after the first.
TWO_ROUNDS = """cd /tmp/haop; for _ in 1 2; do
    rm -f paused.*; until [ -e paused.copy_changes ] && [ -e paused.copy_backups ]; do sleep 0.3; done
done"""
# It looks for another writer every few minutes, at one line of the store each time.
LOOK_FOR_WRITERS = "cd /tmp/haop && touch -c -d @0 watched && rm -f paused.copy_changes"
