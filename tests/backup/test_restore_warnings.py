"""Each restore of a whole cluster names what the operator would not expect of the restored data."""

import sys

from tests import support, terminal
from tests.backup.support import archived, await_archived, cleaned_up, take_backup

SEQUENCES = """CREATE SEQUENCE public.numbers; CREATE SEQUENCE public.unused; CREATE SEQUENCE public.short AS smallint;
    CREATE SEQUENCE public.imported RESTART 5000000; CREATE SEQUENCE public.wheel MAXVALUE 9 CYCLE"""
# An index of a C library with versions on one without, in a database that allows no new tables.
UNFIT_INDEX = """CREATE COLLATION public.sorted (locale = 'C');
    CREATE TABLE public.words (word text COLLATE public.sorted UNIQUE);
    UPDATE pg_collation SET collcollate = 'C.utf8', collctype = 'C.utf8', collversion = '1.0' WHERE collname = 'sorted';
    CREATE FUNCTION public.refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE $$frozen$$; END';
    CREATE EVENT TRIGGER frozen ON ddl_command_start WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION public.refuse()"""
AFTER_THE_SKIP = {"numbers": 100001, "unused": 100001, "short": 16384, "imported": 5100000, "wheel": 1}


def test_restores_name_emptied_unlogged_tables(runtime, haop, folder):
    with archived(runtime, more="times = []\naccept_same_disk = true") as shop:
        where = ("-C", str(shop.project.root))
        support.sql(shop, "db1", "CREATE UNLOGGED TABLE public.baskets AS SELECT 1 AS id", database="shop")
        support.sql(shop, "db1", SEQUENCES, database="shop")
        support.sql(shop, "db1", UNFIT_INDEX, database="shop")
        take_backup(shop)
        await_archived(shop)
        warning = "unlogged tables are empty after a restore: shop.public.baskets"
        assert warning in haop(*where, "restore", "cluster", "--latest", "--dry-run").err

        answers = {"To continue, type": "no"}
        screen = terminal.run(
            f"{sys.executable} -m haop restore cluster --latest", shop.project.root, answers=answers, code=2
        )
        assert "the sequences keep their highest values" in " ".join(screen.split())

        done = haop(*where, "copy", str(folder / "staging"), f"--first-port={support.free_ports(2)}")
        with cleaned_up(folder / "staging"):
            assert (done.code, "empty in the copy: shop.public.baskets" in done.err) == (0, True), done
            assert "rebuilt 1 index: public.words_word_key" in done.out

        assert haop(*where, "down", "--volumes", "--yes").code == 0
        done = haop(*where, "restore", "cluster", "--yes")
        assert (done.code, warning in done.err, f"note: {warning}" in done.out) == (0, True, True), done
        assert support.sql(shop, "db1", "TABLE public.baskets", database="shop") == []

        for name, number in AFTER_THE_SKIP.items():
            assert support.sql(shop, "db1", f"SELECT nextval('public.{name}')", database="shop") == [(number,)]
