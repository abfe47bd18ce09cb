"""Files that only their owner can read."""

from concurrent.futures import ThreadPoolExecutor

from haop.system import private_files


def test_two_writers_of_one_file_do_not_disturb_each_other(tmp_path):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: private_files.write(tmp_path / "nodes", "db1"), range(200)))
    assert [(each.name, each.read_text()) for each in tmp_path.iterdir()] == [("nodes", "db1")]
