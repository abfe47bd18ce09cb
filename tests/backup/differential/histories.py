"""What may happen to a repository and to its store. Each event happens on both sides."""

import gzip
import shutil
import time
from random import Random

from haop.backup.layout import HISTORY_FILES
from tests.backup.differential.sides import KEEP_SECONDS, STEP_SECONDS, Pair
from tests.backup.made_up import HEADER, SIZE, segment

TASKS = ("copy_changes", "copy_backups", "copy_configuration", "copy_former")


class History:
    """A cluster with one backup, and a partial segment."""

    def __init__(self, pair: Pair, seed: int):
        self.pair, self.random = pair, Random(seed)
        self.home = pair.python.home  # Events read this repository, and write both.
        self.identifier = 7
        self._begin_history()

    def run(self, count: int):
        weights = {
            self.commit: 8,
            self.complete_segment: 7,
            self.back_up: 5,
            self.expire: 4,
            self.wait_a_day: 4,
            self.wait_an_hour: 2,
            self.mark: 2,
            self.edit_small_file: 3,
            self.configure: 1,
            self.fail_over: 2,
            self.lose_wal: 1,
            self.rewrite_partial: 1,
            self.damage_backup: 1,
            self.delete_object: 3,
            self.restart: 2,
            self.restore: 0.5,
            self.upgrade: 1,
            self.add_rival: 1,
            self.take_lineage: 0.5,
            self.toggle_deletions: 0.7,
            self.lose_answer: 2,
        }
        for _ in range(count):
            for event in self.random.choices([*weights], [*weights.values()], k=self.random.randint(1, 3)):
                print(event.__name__)
                event()
            self.round()

    def round(self, *, lost_answers: int = 0):
        for task in self.random.sample(TASKS, len(TASKS)):
            if self.pair.step(task, lost_answers=lost_answers).is_lost:
                self.pair.start()

    def commit(self):
        self.content += self._wal(self.random.choice((50, 3000, 20_000)))
        self.content = self.content[: SIZE - 1]
        self._put(f"wal/{self._segment}.partial", self.content)
        self._put(
            "current", f"{self.pair.clock.seconds}.5 {self.timeline} 0/{self.number * SIZE + len(self.content):X}\n"
        )

    def rewrite_partial(self):
        self.content = self.content[: self.random.randint(len(HEADER), len(self.content))]
        self.commit()

    def complete_segment(self):
        self._remove(f"wal/{self._segment}.partial")
        whole, form = self.content.ljust(SIZE, b"\0"), self.random.choice(("", ".gz", ".zst"))
        for side in self.pair.sides:  # Nothing here reads zstd.
            side.write(f"wal/{self._segment}{form}", gzip.compress(whole, mtime=0) if form else whole)
        self.number, self.content = self.number + 1, HEADER
        self.commit()

    def back_up(self, kind: str = ""):
        self.pair.clock.seconds += STEP_SECONDS
        now, earlier = self.pair.clock.seconds, self._backups()
        name, kind = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now)), kind or self.random.choice("ffffip")
        parent = earlier[-1] if kind == "i" and earlier else "-"
        for side in self.pair.sides:
            side.put_backup(name, self.number, parent, name, timeline=self.timeline, ended=now + 0.5)
        if kind == "p":
            self._remove(f"backups/{name}/base.tar.gz", f"backups/{name}/checksums")
            self._put(f"backups/{name}/PG_VERSION", "17\n")
        self.starts[name] = self.number

    def expire(self):
        """Prune the oldest backup that is not kept, as prune.sh does."""
        doomed = [name for name in self._backups()[:-1] if not (self.home / f"backups/{name}.keep").exists()][:1]
        for name in doomed:
            self._remove(*(f"backups/{path.name}" for path in self.home.glob(f"backups/{name}*")))
            files = (".info", ".left", ".keep", ".tar.gz", "/base.tar.gz", "/backup_manifest", "/checksums")
            self._append("offsite.removed", *(f"backups/{name}{file}" for file in files))
        first = min(self.starts[name] for name in self._backups())
        for path in sorted(self.home.glob("wal/" + "?" * 24 + "*")):
            if int(path.name[8:24], 16) < min(first, self.number):
                self._remove(f"wal/{path.name}")
                self._append("offsite.removed", f"wal/{path.name.removesuffix('.zst').removesuffix('.gz')}.gz")
        self._remove(*(f"abandoned/{path.name}" for path in sorted(self.home.glob("abandoned/*"))[:1]))
        for former in sorted(self.home.glob("former/*/offsite.finished"))[:1]:
            self._append("offsite.expired", former.with_name("offsite.line").read_text().split()[0])
            self._remove(f"former/{former.parent.name}")

    def mark(self):
        name = self.random.choice(self._backups())
        ended = "timeline 1 of the primary ends at 0/100000, before this backup\n"
        mark, text = self.random.choice((("keep", ""), ("left", ""), ("unusable", "damaged\n"), ("unusable", ended)))
        self._put(f"backups/{name}.{mark}", text)

    def damage_backup(self):
        self.back_up("f")
        self._put(f"backups/{self._backups()[-1]}/base.tar.gz", "damaged")

    def edit_small_file(self):
        name = self.random.choice(("points", "tried", "unsound", "gaps", "README.txt"))
        self._put(name, self.random.choice(("", f"{self.random.random()}\n", "one\n  two\n")))

    def configure(self):
        if self.random.random() < 0.3:
            self._remove("../secrets/configuration.json")
        else:
            self._put("../secrets/configuration.json", f'{{"haop.toml": "{self.random.randint(1, 3)}"}}')

    def fail_over(self):
        """Begin a timeline, perhaps in the segment before."""
        if self.random.random() < 0.5:
            self._abandon(self.number - 1)
        self._put(f"wal/{self.timeline + 1:08X}.history", f"{self.timeline}\t0/{self.number:X}00100\tpromoted\n")
        self.timeline += 1
        self.commit()

    def lose_wal(self):
        self._abandon(self.number - 1)
        self.commit()

    def wait_an_hour(self):
        self.pair.clock.seconds += 3600

    def wait_a_day(self):
        self.pair.clock.seconds += self.random.choice((86400, 86400, 8 * 86400, KEEP_SECONDS // 100 * 100))

    def delete_object(self):
        """A lifecycle rule deletes an object, and perhaps its versions."""
        path, key = self.random.choice([*self.pair.objects().items()])
        print(f"  {path}")
        bucket, is_final, denies = self.pair.store.bucket, self.random.random() < 0.5, self.pair.store.denies_delete
        self.pair.store.denies_delete = False
        for side in self.pair.sides:
            bucket.Object(f"{side.prefix}/{key}").delete()
            if is_final:
                bucket.object_versions.filter(Prefix=f"{side.prefix}/{key}").delete()
        self.pair.store.denies_delete = denies

    def restart(self):
        self.pair.start()

    def restore(self):
        self._remove("offsite.copied", "offsite.backups", "offsite.rival")
        self._put("offsite.restored", "")

    def upgrade(self):
        """Set the history aside, as former.sh does."""
        aside = f"former/{self.identifier}"
        self._put("relatives", "".join(f"{number}\n" for number in range(7, self.identifier + 2)))
        for side in self.pair.sides:
            (side.home / aside).mkdir(parents=True)
            shutil.copy(side.home / "relatives", side.home / aside)
            for name in (*HISTORY_FILES, "system_identifier"):
                if (side.home / name).exists():
                    (side.home / name).rename(side.home / aside / name)
        self._put(f"{aside}/ended", f"{self.pair.clock.seconds}.5\n")
        self._remove("offsite.copied", "offsite.rival")
        self.identifier += 1
        self._begin_history()
        self.pair.start()

    def add_rival(self):
        self._write_foreign_entry("lines/20260131T000000Z-eeee/", 1_769_000_000, 1)

    def take_lineage(self):
        """A clone of the machine writes the next entry."""
        if (self.home / "offsite.entry").exists():
            lineage, batch, number = (self.home / "offsite.entry").read_text().split()
            self._write_foreign_entry("" if lineage == "original" else f"lines/{lineage}/", int(batch), int(number) + 1)

    def toggle_deletions(self):
        self.pair.store.denies_delete = not self.pair.store.denies_delete

    def lose_answer(self):
        self.random.choice((self.commit, self.complete_segment, self.edit_small_file))()
        self.round(lost_answers=1)

    @property
    def _segment(self) -> str:
        return segment(self.number, self.timeline)

    def _begin_history(self):
        self.timeline, self.number, self.content, self.starts = 1, 1, HEADER, {}
        self._put("system_identifier", f"{self.identifier}\n")
        self._put("segment_size", f"{SIZE}\n")
        self.commit()
        self.back_up("f")
        self.complete_segment()

    def _abandon(self, number: int):
        """Move this timeline's WAL from a segment on to `abandoned/`, and go on in that segment."""
        folder = time.strftime("abandoned/%Y%m%dT%H%M%SZ", time.gmtime(self.pair.clock.seconds))
        for path in sorted(self.home.glob(f"wal/{self.timeline:08X}" + "?" * 16 + "*")):
            if int(path.name[8:24], 16) >= number:
                self._append("offsite.aside", path.name)
                for side in self.pair.sides:
                    (side.home / folder).mkdir(parents=True, exist_ok=True)
                    (side.home / "wal" / path.name).replace(side.home / folder / path.name)
        self.number, self.content = max(number, 1), HEADER

    def _write_foreign_entry(self, prefix: str, batch: int, number: int):
        path = f"{prefix}journal/{batch}/{number:06d}-{self.pair.clock.seconds}-eeeeeeee-production"
        self._put("../empty", "")
        for side in self.pair.sides:
            side.rclone.upload(side.folder / "empty", path)

    def _backups(self) -> list[str]:
        return sorted(path.stem for path in self.home.glob("backups/*.info"))

    def _wal(self, length: int) -> bytes:
        return self.random.randbytes(length).replace(b"\0", b"x")

    def _put(self, name: str, content: str | bytes):
        for side in self.pair.sides:
            side.put(name, content)

    def _append(self, name: str, *lines: str):
        before = (self.home / name).read_text() if (self.home / name).exists() else ""
        self._put(name, before + "".join(f"{line}\n" for line in lines))

    def _remove(self, *names: str):
        for path in (side.home / name for side in self.pair.sides for name in names):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)
