"""The program of the service `offsite`: it uploads a repository to the store, and reads the store for a restore.

It needs only the standard library, rclone, tar and cksum. `__main__.py` lists its commands, `service.py` runs the
uploads, and `rclone.py` is its only way to the store. The decisions are in `../rules/`.

The repository belongs to another user, who must not get the keys. So its content is untrusted, and `folder.py` follows
no link there.
"""
