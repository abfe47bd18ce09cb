"""A lost machine's mounts that were emptied come back from the last snapshot that has their files."""

import re
import shutil

import pytest

from tests.backup.files.application import add_application, described, fill, uploads, write
from tests.backup.files.snapshots import restored
from tests.restore.machine.machines import URL, lost_stack, restore

pytestmark = pytest.mark.timeout(1200)


def test_emptied_volume_folder_and_removed_volume_come_back_with_their_later_files():
    def change(stack):
        add_application(stack, "avatars:/avatars")
        fill(uploads(stack))
        for number in range(30):
            write(uploads(stack) / f"{number}.png", "an upload")
        write(uploads(stack) / "secret.key", "the first")
        write(stack.folder / "state/2026/invoice.pdf", "paid")
        write(stack.volume(f"{stack.name}_avatars") / "me.png", "a face")
        stack.haop("protect", "db", "--backup-files", "--exclude", "image of db", "--yes")
        stack.haop("backup")
        stack.uploads = described(uploads(stack))
        for path in (*uploads(stack).iterdir(), stack.folder / "state/2026"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        write(uploads(stack) / "secret.key", "made at the next start")
        write(uploads(stack) / "later.png", "later")
        write(stack.folder / "src/manage.py", "version 2")
        stack.docker("compose", "rm", "--stop", "--force", "app")
        stack.docker("volume", "rm", f"{stack.name}_avatars")

    with lost_stack(["protect"], change, backup_code=3) as lost, lost.new_folder() as new:
        shutil.rmtree(lost.saved.parent / "outside")

        command = ("restore", "machine", URL, "--line", "original", "--production", "--yes", "--json")
        outcome = new.haop(*command, code=3)["outcome"]

        assert "has other versions: uploads/secret.key; " in outcome["missing"][0]["message"]
        notes = [each["message"] for each in outcome["notes"]]
        assert sorted(each.split()[0] for each in notes if "was emptied" in each) == ["./state", "avatars", "uploads"]
        assert "the application runs" not in notes
        new.docker("compose", "up", "--detach", "app")
        assert (uploads(new) / "later.png").read_text() == "later"
        assert {name: facts for name, facts in described(uploads(new)).items() if name != "later.png"} == new.uploads
        paths = ("/state/2026/invoice.pdf", "/avatars/me.png", "/src/manage.py")
        assert new.docker("compose", "exec", "app", "cat", *paths) == "paida faceversion 2"


def test_snapshots_go_on_after_a_restore_without_files_and_still_lead_to_those():
    def change(stack):
        add_application(stack)
        write(uploads(stack) / "me.png", "a face")
        stack.haop("protect", "db", "--backup-files", "--exclude", "image of db", "--yes")

    with lost_stack(["protect"], change) as lost, lost.new_folder() as new:
        restore(new, "--no-files", "--production")

        said = new.haop("backup", code=3)

        assert "uploads had 1 file at " in said
        at = re.search(r'--to-time "(.*?)"', said)[1]
        assert (restored(new, "uploads", "--to-time", at) / "me.png").read_text() == "a face"
