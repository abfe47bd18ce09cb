"""The decisions over the offsite store's listings. tests/backup/differential compares them with the former shell."""

from datetime import UTC, datetime

import pytest

from haop.backup.repository import parse_backup
from haop.backup.store.rules import contents, deletions, fetching, journal, lineages, losses, objects, uploads
from haop.backup.store.rules.journal import End, Entry
from haop.backup.store.rules.lineages import BEGUN, SPLIT, Claim
from haop.backup.store.rules.objects import BACKUPS, CONFIGURATION, TOP, WAL, Listed, Listing

OLD, NEW = "20260101T000000Z", "20260102T000000Z"
SIZE, NOON = 2**20, "2026-01-31T12:00:00"
BATCH = 1769860000


def segment(number, timeline=1):
    return f"{timeline:08X}{number:016X}"


def listing(folder, *names, empty=()):
    return Listing(folder, dict.fromkeys(names, 1) | dict.fromkeys(empty, 0))


def wal(*numbers):
    return listing(WAL, *(f"{segment(number)}.zst" for number in numbers))


def whole(name):
    return f"{name}.info", f"{name}/base.tar.zst", f"{name}/backup_manifest", f"{name}/checksums"


def backups(*rows):
    """Each row has the ID, the parent, and the segments of the start and of the end."""
    parsed = (
        parse_backup(f"{name} {parent} 1 0/{start}00028 0/{end}00060 1 100.5") for name, parent, start, end in rows
    )
    return {backup.id: backup for backup in parsed}


def entries(*numbers):
    return [Entry(BATCH, number, BATCH + number, f"{number:08x}", "production") for number in numbers]


def listed(*paths):
    return [Listed(path, 1, NOON) for path in paths]


@pytest.mark.parametrize(
    ("stored", "files"),
    [
        (listing(WAL, "a.gz", empty=["a.gz~000001"]), set()),
        (listing(WAL, "a.gz~000002", empty=["a.gz~000001"]), {"a.gz"}),
        (listing(WAL, empty=["a.gz"]), set()),
        (listing(TOP, empty=["unsound"]), {"unsound"}),
    ],
)
def test_the_highest_revision_counts(stored, files):
    assert stored.files == files


@pytest.mark.parametrize(
    ("name", "is_unfinished"),
    [("a.gz.part", True), ("a.gz.part.1f2e3d4c.partial", True), ("0001.partial", False), ("0001.partial.gz", False)],
)
def test_unfinished_uploads(name, is_unfinished):
    assert objects.is_unfinished(name) is is_unfinished


@pytest.mark.parametrize(
    ("names", "has_data"), [(whole(OLD)[1:], True), (whole(OLD)[:-1], False), ([f"{OLD}.tar.gz"], True), ([], False)]
)
def test_a_backup_needs_all_of_its_files(names, has_data):
    assert (OLD in objects.backups_with_data(listing(BACKUPS, *names))) is has_data


@pytest.mark.parametrize("piece", ["", f"-{segment(2)}-900.gz"])
def test_an_entry_keeps_its_name_and_its_number_is_decimal(piece):
    name = f"000010-1769860060-0123abcd-rehearsal{piece}"
    entry = Entry.parse(BATCH, name)
    assert (entry.number, entry.path) == (10, f"journal/{BATCH}/{name}")


@pytest.mark.parametrize(
    ("numbers", "written", "end"),
    [
        ((), (0, 0), End()),
        ((), (BATCH, 2), End(lacks_entries=True, lacks_own_last=True)),
        ((1, 2), (BATCH, 2), End(BATCH, 2, "00000002")),
        ((1, 2, 3), (BATCH, 2), End(BATCH, 3, "00000003")),
        ((1, 3), (BATCH, 3), End(BATCH, 359, "00000003", lacks_entries=True)),
        ((1, 2), (BATCH, 3), End(BATCH, 359, "00000002", lacks_entries=True, lacks_own_last=True)),
        ((1, 360), (BATCH, 360), End(BATCH, 360, "00000168")),
    ],
    ids=["none", "deleted", "own", "longer", "hole", "cut short", "full"],
)
def test_end_of_a_journal(numbers, written, end):
    assert journal.end_of(entries(*numbers), written) == end


OURS = Claim("original", "0", "ours", "pending")


@pytest.mark.parametrize(
    ("claim", "end", "facts", "origin"),
    [
        (Claim(), End(), {}, None),
        (OURS, End(token="ours"), {}, None),
        (OURS, End(token="pending"), {}, None),
        (OURS, End(token="earlier", lacks_own_last=True), {}, None),
        (OURS, End(token="theirs"), {}, SPLIT),
        (Claim(), End(token="theirs"), {}, BEGUN),
        (OURS, End(token="theirs"), {"restored": ""}, BEGUN),
        (OURS, End(token="ours"), {"restored": "split"}, SPLIT),
        (OURS, End(token="ours"), {"is_damaged": True}, SPLIT),
        (Claim(), End(), {"is_upgraded": True}, BEGUN),
        (OURS._replace(lineage="later"), End(token="ours"), {"is_upgraded": True}, None),
    ],
)
def test_when_a_cluster_begins_a_lineage(claim, end, facts, origin):
    usual = {"restored": None, "is_damaged": False, "is_upgraded": False}
    assert lineages.origin_of_new_lineage(claim, end, **usual | facts) == origin


def test_no_recorded_name_leaves_the_folder_of_the_lineages():
    assert lineages.recorded_names("../../wal 1\n\n/\nlater 2") == ["wal", "later"]


def test_new_wal_goes_before_old_wal_which_goes_backwards():
    local = [*map(segment, (1, 2, 3, 4, 5)), f"{segment(6)}.partial", "00000002.history"]
    assert uploads.new_wal(local, wal(4), segment(3), segment(6)) == [segment(3), segment(5), "00000002.history"]
    assert uploads.old_wal(local, wal(4), segment(3)) == [segment(2), segment(1)]


@pytest.mark.parametrize(
    ("local", "lost", "abandoned"),
    [([segment(1)], [3, 2], []), ([segment(1), segment(2, timeline=2)], [], [2, 3]), ([], [], [])],
    ids=["same timeline", "next timeline", "empty repository"],
)
def test_withdrawals_of_moved_wal(local, lost, abandoned):
    moved, stored = [segment(2), f"{segment(3)}.partial"], wal(1, 2, 3)
    assert uploads.lost_wal(local, moved, stored) == [f"{segment(number)}.zst" for number in lost]
    assert uploads.abandoned_wal(local, moved, stored) == [f"{segment(number)}.zst" for number in abandoned]


@pytest.mark.parametrize(
    ("rows", "parents"),
    [
        ([(NEW, "-", 2, 2)], []),
        ([(NEW, OLD, 2, 2), (OLD, "-", 1, 1)], [OLD]),
        ([(NEW, OLD, 2, 2)], [OLD]),
        ([(NEW, OLD, 2, 2), (OLD, NEW, 1, 1)], [OLD]),
    ],
    ids=["full", "incremental", "missing parent", "circle"],
)
def test_parents(rows, parents):
    assert uploads.parents(backups(*rows)[NEW], backups(*rows)) == parents


@pytest.mark.parametrize(
    ("stored", "journal_has", "has_end"),
    [(wal(2), ("", 0), True), (wal(1), (segment(2), 101), True), (wal(1), (segment(2), 100), False)],
)
def test_a_backup_waits_for_wal_that_was_read_after_its_end(stored, journal_has, has_end):
    assert uploads.has_end(backups((OLD, "-", 1, 2))[OLD], stored, SIZE, journal_has) is has_end


@pytest.mark.parametrize(
    ("stored", "is_given", "name"),
    [
        ([], False, None),
        ([], True, f"000001-{'a' * 16}.json"),
        ([f"000010-{'a' * 16}.json"], True, None),
        ([f"000009-{'a' * 16}.json", f"000010-{'b' * 16}.json"], False, f"000011-{'a' * 16}.json"),
    ],
)
def test_next_configuration(stored, is_given, name):
    assert uploads.next_configuration(listing(CONFIGURATION, *stored), "a" * 16, is_given=is_given) == name


@pytest.mark.parametrize("gib", [1, 33, 500])
@pytest.mark.parametrize(
    ("endpoint", "limit"),
    [
        ("https://s3.fr-par.scw.cloud", 1000),
        ("https://s3.nl-ams.scw.cloud:443/", 1000),
        ("https://s3.gra.io.cloud.ovh.net", 10000),
        ("", 10000),
    ],
)
def test_uploads_stay_within_the_providers_number_of_parts(endpoint, limit, gib):
    part_mib = uploads.part_mebibytes(gib * 1024**2, endpoint)
    assert uploads.most_parts(endpoint) == limit
    assert gib * 1024 <= part_mib * limit
    assert part_mib <= 32 + 1.2 * gib * 1024 / limit, "each part is held in memory"


def test_a_deleted_withdrawal_is_no_loss():
    before = listing(WAL, "gone", "cut", "kept", "withdrawn", empty=["withdrawn~000001"])
    assert losses.deleted(before, listing(WAL, "kept", empty=["cut"])) == ["wal/cut", "wal/gone"]


@pytest.mark.parametrize(
    ("names", "stored", "reached", "lack"),
    [
        ((*whole(OLD), *whole(NEW)), wal(3, 4), f"{segment(5)}.partial", None),
        ((*whole(OLD), *whole(NEW)), wal(3, 4), segment(5), (f"wal/{segment(5)}", NEW)),
        ((*whole(OLD), *whole(NEW)), wal(4), "", (f"wal/{segment(3)}", NEW)),
        ((*whole(OLD)[:-1], *whole(NEW)), wal(3), "", (f"backups/{OLD}", NEW)),
        (whole(OLD), wal(1, 3), segment(3), (f"wal/{segment(2)}", OLD)),
        ((), wal(), "", ("backups", "")),
    ],
)
def test_what_a_restore_would_miss_first(names, stored, reached, lack):
    local = backups((OLD, "-", 1, 1), (NEW, OLD, 3, 4))
    assert losses.first_lack(listing(BACKUPS, *names), stored, local=local, left=(), reached=reached, size=SIZE) == lack


@pytest.mark.parametrize(
    ("pruned", "deleted"),
    [
        ("", []),
        (f"wal/{segment(1)}.gz", [f"wal/{segment(1)}.zst", f"wal/{segment(1)}.zst~000001"]),
        (f"backups/{OLD}/base.tar.gz", [f"backups/{OLD}/base.tar.zst"]),
        (f"backups/{NEW}.info\nbackups/{NEW}/base.tar.gz", []),
        (f"lines/later/wal/{segment(1)}.gz\nwal/../lines/later/wal/{segment(1)}.gz\nwal/*\nwriter\nbackups/", []),
    ],
    ids=["nothing", "segment", "backup", "backup that the repository has", "anything else"],
)
def test_only_what_was_pruned_is_deleted(pruned, deleted):
    segments = (f"wal/{segment(1)}.zst", f"wal/{segment(1)}.zst~000001", f"wal/{segment(2)}.zst")
    files = (f"backups/{name}" for name in (*whole(OLD), *whole(NEW)))
    stored = listed("writer", *segments, *files, f"lines/later/wal/{segment(1)}.zst")
    expired = deletions.Expired.of(pruned=pruned, present=[NEW], listings=[], batches=[], before=0)
    assert [entry.path for entry in expired.among(stored)] == deleted


def test_outdated_revisions_and_batches_expire_but_never_the_newest_two_batches():
    top, batches = listing(TOP, "points", "points~000001", "tried"), [BATCH + 30, BATCH + 20, BATCH + 10, BATCH]
    stored = listed(*top.sizes, *(f"journal/{batch}/entry" for batch in batches))

    def expired(before):
        decision = deletions.Expired.of(pruned="", present=[], listings=[top], batches=batches, before=before)
        return [entry.path for entry in decision.among(stored)]

    assert expired(BATCH + 10) == ["points"]
    assert expired(BATCH + 11) == ["points", f"journal/{BATCH}/entry"]
    assert expired(2 * BATCH) == ["points", f"journal/{BATCH + 10}/entry", f"journal/{BATCH}/entry"]


def test_no_object_is_deleted_below_the_least_age_and_the_oldest_goes_first():
    stored = [Listed("a", 1, "2026-01-31T11:00:00"), Listed("b", 1, "2026-01-31T10:00:00"), Listed("c", 1, NOON)]
    now = int(datetime.fromisoformat(NOON).replace(tzinfo=UTC).timestamp())
    assert [deletions.old_enough(stored, now, age) for age in (3599, 3600, 10**12)] == [["b", "a"], ["b"], []]


def test_an_ended_original_lineage_takes_no_other_with_it():
    stored = listed("wal/a", "journal/1/a", "ended", "configuration/a", "lines/later/wal/a")
    assert [entry.path for entry in deletions.data_of_ended(stored)] == ["wal/a", "journal/1/a"]


def test_abandoned_wal_stays_while_the_repository_has_its_segment():
    stored = listed(f"{OLD}/{segment(1)}.zst", f"{OLD}/{segment(2)}.zst")
    assert deletions.unneeded_abandoned(stored, [f"{segment(1)}.partial"]) == stored[1:]


VERSION = "-v2026-01-31-120000-000"


@pytest.mark.parametrize(
    ("stored", "sources"),
    [
        (listed("points", "points~000001"), {"points": "points~000001"}),
        ([*listed("wal/a.gz"), Listed("wal/a.gz~000001", 0, NOON)], {}),
        (listed("wal/a.gz", f"wal/a{VERSION}.gz~000001"), {"wal/a.gz": "wal/a.gz"}),
        (listed(f"wal/a{VERSION}.gz"), {"wal/a.gz": f"wal/a{VERSION}.gz"}),
        (listed(f"wal/a{VERSION}.gz", f"abandoned/{OLD}/a"), {f"abandoned/{OLD}/a": f"abandoned/{OLD}/a"}),
        (listed("wal/a.gz.part", "wal/../a"), {}),
    ],
    ids=["revision", "withdrawn", "exists", "deleted", "abandoned", "no file"],
)
def test_which_object_gives_a_file(stored, sources):
    assert {file.path: file.source for file in contents.files_of(stored)} == sources


def test_the_journal_gives_the_segment_of_its_last_pieces():
    pieces = [(segment(1), 0), ("", 0), (segment(2), 0), (segment(2), 0), (segment(2), 90)]
    paths = [
        f"lines/later/{entry._replace(segment=name, offset=offset).path}"
        for entry, (name, offset) in zip(entries(1, 2, 3, 4, 5), pieces, strict=True)
    ]
    (file,) = contents.files_of(listed(*paths))
    assert (file.path, file.pieces) == (f"lines/later/wal/{segment(2)}.partial.gz", ((0, paths[3]), (90, paths[4])))


def test_a_restore_fetches_first_what_it_needs_and_each_file_once():
    first = [
        "points",
        f"backups/{OLD}.info",
        f"backups/{NEW}/checksums",
        f"wal/{segment(2)}.gz",
        f"wal/{segment(1, 2)}.gz",
    ]
    later = [f"backups/{OLD}/checksums", f"wal/{segment(1)}.gz"]
    never = [
        "writer",
        "configuration/a",
        f"wal/{segment(2)}.partial.gz",
        f"wal/{segment(0)}{VERSION}.gz",
        "lines/b/points",
    ]
    files = contents.in_lineage(contents.files_of(listed(*first, *later, *never)), "original")
    assert {*fetching.for_recovery(files, segment(2), [NEW])} == {*first}
    assert {*fetching.for_later(files, segment(2), NOON)} == {*later, f"backups/{NEW}/checksums"}
