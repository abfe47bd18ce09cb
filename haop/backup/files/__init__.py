"""Backs up a stack's folder and volumes with restic, and restores them. Begin with `task`.

- Only `feature` knows a cluster; with `of_project` it makes the task. `database_backups` is all that the rest asks.
- What is backed up: `mounts` finds it, `selection` chooses it, `plan` describes it, and `setup` records it at each
  `haop up`. Before each snapshot, `survey` chooses again from what is `deployed`.
- Beside the files: `images` and `dumps/` store `attachments`, which many snapshots share.
- When: `schedule` says what is due, `changes` whether a file was written, and `retention` what stays. The guard calls
  the schedule; a cluster over several hosts has no guard, and a `timer` instead.
- `starts` records when the containers first start, for `haop restore deployment`.
- restic runs only in a temporary container. `jobs` starts it, `worker/` is its program, and `protocol` is between them.
- A restore: `choice` finds the snapshots for a target, and `restore` their places on this machine.
  `replacement` puts a path into place, while its `path_users` are stopped.
- For the operator: `commands` and `findings`.
"""
