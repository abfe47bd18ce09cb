"""PgBouncer in front of the cluster, so that a planned switchover costs no client an error."""
