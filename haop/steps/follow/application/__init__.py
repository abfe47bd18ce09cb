"""The application in `haop follow`, in a promotion and in the follower's drill. `haop.steps.file_sync` syncs its files.

`setup` and `copied_folder` bring it to a new follower. `reporting` tells the follower which images the source runs,
`service_images` compares and renews them, and `stale_services` records what a promotion could not renew. The
guard runs `image_sync`, which gets new images through `image_link`, and `mount_watch`, which adds new mounts. In a
promotion, `lease` keeps the source's application stopped, and `starting` starts it here. `coverage` and `readiness`
report what the follower lacks.
"""
