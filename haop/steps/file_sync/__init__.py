"""Syncs the files of an adopted application to a follower, with rsync through the link. `haop.steps.follow` sets it up.

- What is synced: `survey` examines the source, `plan` chooses, and `recording` makes `synced_mounts`.
  For the guard, `mount_job` runs `new_mounts`, which adds to them.
- The containers: `supervision` runs `sender` on the source, and `containers` runs `receiver` on the follower. They
  talk by `protocol`, through `tunnel`.
- One sync of one mount: begin with `mount_sync`, then `differences` and `fates`. `store` keeps the replaced files.
- For the operator: `findings` and `acknowledgement`.
"""
