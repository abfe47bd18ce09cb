"""The Compose project of the user's application. The adoption, the follower, the move and the doctor use it.

Begin with `stack`, `compose_project` and `override`.

Any Compose project, whether its database is adopted or not:

- `compose_project` describes it, and runs `docker compose` for it. `start_scripts` finds the files that start it.
- `declared` reads its services and mounts, with `path_origins`. `data_mounts` finds the mounts with its files, within
  the `mount_limits` of the machine; `omissions` says why a mount is left out, and `mount_names` matches exclusions.
- `sizes` measures the `synced_mounts`, `disk_space` limits their copies, and `users` says who writes into them.
- `images` identifies its images, `logins` finds its passwords, and `gitignore` keeps haop's secrets out of its git.
- `exposure` keeps those secrets out of its images and containers, and `recovery_copies` the recovery file;
  `exposed_secrets` reports and repairs an existing project. `exposed_backups` does all that for the backups.

The override, with which its database's service leads to a cluster:

- `override` describes it, `override_record` and `adoption_record` store it, and `override_file` reads and writes it.
- `override_text` edits its text, with `markers` and the modules `yaml_*`.
- `override_refresh` and `database_image` fit it to a cluster, and `relocation` to another folder.
- `without_override` reads the project as the user has written it.

Starting and stopping a project that has the override:

- `start_command` is the command for the operator.
- `database_service` starts the database's service, and `trial_container` a second container of it.
- `services` starts the other services, and `stopping` stops them.
"""
