"""An application with each kind of mount, beside the database of a test's stack."""

import json
import os
import stat

APP_USER = 1234


def add_application(stack, *more_mounts):
    """Write the application's files, and start the service app."""
    outside = stack.folder.parent / "outside"
    write(outside / "licence.key", "the licence")
    write(outside / "mail.env", "SMTP_PASSWORD=of-the-mail\n")
    write(outside / "media/song.ogg", "la la")
    write(stack.folder / "src/manage.py", "version 1")
    write(stack.folder / "logs/app.log", "started")
    write(stack.folder / ".env", "SECRET_KEY=of-the-application\n").chmod(0o600)
    mounts = ["uploads:/uploads", "./src:/src", "./state:/state", "./logs:/logs", "/etc/localtime:/etc/localtime:ro"]
    mounts += [f"{outside}/media:/media", f"{outside}/licence.key:/licence.key:ro", *more_mounts]
    app = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True, "volumes": mounts}
    app["env_file"] = [{"path": "../outside/${MAIL:-mail}.env"}]
    document = {"services": {"db": stack.service, "app": app}, "volumes": {"data": {}, "uploads": {}, "avatars": {}}}
    (stack.folder / "compose.yaml").write_text(json.dumps(document))
    stack.up()


def uploads(stack):
    return stack.volume(f"{stack.folder.name}_uploads")


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def fill(folder):
    """Create files with all that a plain copy would lose."""
    os.link(write(folder / "a [1]/$HOME *.png", "an upload"), folder / "hard link")
    write(folder / os.fsdecode(b"se\xf1or\n.txt"), "Latin-1").chmod(0o640)
    (folder / "link").symlink_to("/etc/shadow")
    (folder / "empty").mkdir(0o700)
    with (folder / "sparse").open("wb") as file:
        file.truncate(50 * 2**20)
    os.setxattr(folder / "hard link", "user.origin", b"camera")
    for path in (folder, *folder.rglob("*")):
        os.lchown(path, APP_USER, APP_USER)
    folder.chmod(0o2750)


def described(folder):
    """Return what a restore must keep of a folder and of each path in it."""
    found = {}
    for path in (folder, *folder.rglob("*")):
        status = path.lstat()
        facts = [status.st_mode, status.st_uid, status.st_gid, os.listxattr(path, follow_symlinks=False)]
        if stat.S_ISREG(status.st_mode):
            facts += [hash(path.read_bytes()), status.st_mtime_ns, status.st_nlink, status.st_blocks < 100]
        found[str(path.relative_to(folder))] = facts
    return found
