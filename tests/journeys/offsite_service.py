"""Scripts for the container of the offsite service, which let its timers expire at once."""

# The container's init passes the signal on. The service also looks for another writer, at one lineage each time.
END_PAUSES = "kill -USR1 1"
# A round ends with its report, or with that of its failure. The second round begins after the first.
TWO_ROUNDS = f"""cd "$HAOP_REPOSITORY"; for _ in 1 2; do
    touch /tmp/asked; {END_PAUSES}
    for reports in "copied failed-copy_changes" "backups failed-copy_backups"; do
        set -- $reports
        until [ "offsite.$1" -nt /tmp/asked ] || [ "offsite.$2" -nt /tmp/asked ]; do sleep 0.3; done
    done
done"""
