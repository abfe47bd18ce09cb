"""Metrics and notifications, both made from findings and from the events of the audit trail.

Begin with `alerts`, the table of what is sent. `snapshot` observes the cluster, `tracker` decides what is new or
solved, `messages` writes the text, and `notifier` delivers it. `metrics` makes time series of the same snapshots.
`program` runs them all, in the guard's monitoring process or in the `container`. No alert has a threshold of its own.
"""
