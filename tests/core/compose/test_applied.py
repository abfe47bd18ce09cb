"""What runs is what `haop up` applied, whatever happens to the project's folder."""

import json
import re
import shutil

import pytest

from haop.core.operations.up import up
from haop.core.project import load
from haop.guard import process
from haop.system.waiting import wait_until
from tests import support
from tests.copies import assert_refused, copy_of
from tests.core.compose import stacks
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared():
    with support.folder() as folder, stacks.up_and_running(folder / "shop", guard=True) as cluster:
        support.sql(cluster, "db1", "CREATE TABLE kept AS SELECT generate_series(1, 10) AS n", database="shop")
        yield cluster.project.root


@pytest.fixture
def shop(shared):
    cluster = stacks.loaded(shared)
    await_healthy(cluster)
    return cluster


def edit(cluster, file, pattern, new):
    path = cluster.project.root / file
    path.write_text(re.sub(pattern, new, path.read_text(), flags=re.MULTILINE))


def work_mem(cluster):
    return {support.sql(cluster, node, "SHOW work_mem")[0][0] for node in stacks.nodes(cluster)}


def test_a_restart_applies_nothing_and_compose_up_after_render_applies_all(shop, haop):
    edit(shop, "haop.toml", r"^# max_connections = 200.*", 'work_mem = "7MB"')
    edit(shop, ".env", r"^(\w+_PASSWORD=.*)", r"\1-changed")
    assert haop("-C", str(shop.project.root), "render").code == 0
    stacks.compose(shop, "restart")
    await_healthy(shop)
    assert work_mem(shop) == {"4MB"}

    stacks.compose(shop, "up", "--detach")
    changed = stacks.loaded(shop.project.root)
    await_healthy(changed)
    wait_until(lambda: work_mem(changed) == {"7MB"}, deadline=30, waiting_for="the reload")
    await_watching(changed)


def test_salvage_works_after_stack_was_deleted_and_written_again(shop):
    stack, old = shop.project.stack, support.primary_of(shop)
    await_watching(shop)
    shutil.copytree(stack, copy := stack.with_name("copy"))
    shutil.rmtree(stack)
    copy.rename(stack)
    ((sender,),) = support.sql(shop, old, "SELECT pid FROM pg_stat_replication")
    stacks.execute(shop, old, f"kill -STOP {sender}", user="postgres")
    support.sql(shop, old, "CREATE TABLE last AS SELECT generate_series(1, 100)")
    shop.runtime.kill(old)
    assert support.sql(shop, await_primary(shop, but=old), "SELECT count(*) FROM last") == [(100,)]


@pytest.mark.parametrize(("file", "how"), [("haop.toml", "broken"), (".env", "missing")])
def test_commands_that_look_use_the_applied_copy_if(shop, haop, file, how):
    path, at = shop.project.root / file, ("-C", str(shop.project.root))
    text, guard = path.read_bytes(), process.running_guard(shop.project)
    path.unlink() if how == "missing" else path.write_text("[cluster\n")
    try:
        for command in ("status", "logs --tail 1", "events", "guard status"):
            done = haop(*at, *command.split())
            assert (done.code, "uses the configuration that the last haop up applied" in done.err) == (0, True), done
        assert stacks.haop_subprocess(shop.project.root, "psql", "--superuser", "-Atc", "SELECT 7").out == "7\n"
        assert haop(*at, "up").code == 2
        path.unlink(missing_ok=True)
        assert f"wrote {file}" in haop(*at, "join").out
        assert path.read_bytes() == text
    finally:
        path.touch(mode=0o600)
        path.write_bytes(text)
    assert process.running_guard(shop.project) == guard


def test_up_keeps_the_identity_if_env_has_another(shop, haop):
    root, identity, started = shop.project.root, shop.secrets.cluster_id, stacks.start_times(shop)
    env, other = root / ".env", identity[::-1]
    with support.replaced_text(env, env.read_text().replace(identity, other)):
        done = haop("-C", str(root), "up", "--yes", "--json")
        assert done.code == 0, done
        kept = [each["message"] for each in json.loads(done.out)["findings"] if each["code"] == "folder-overruled"]
        assert kept == ["the cluster keeps its CLUSTER_ID; .env has another"]
        assert (load(root).secrets().cluster_id, other in env.read_text()) == (identity, True)
    assert not shop.project.state_directory.with_name(other).exists()
    assert {**stacks.start_times(shop), "guard": ""} == {**started, "guard": ""}


def test_a_copy_of_the_folder_with_another_name_or_a_typo_deletes_nothing(shop, haop, folder):
    copy, started = folder / "copy", stacks.start_times(shop)
    shutil.copytree(shop.project.root, copy, symlinks=True)
    text = (copy / "haop.toml").read_text()
    for config, words in (
        (text.replace(f'"{shop.project.spec.name}"', '"staging"'), "former name"),
        ("[", "is a copy of"),
    ):
        (copy / "haop.toml").write_text(config)
        done = haop("-C", "copy", "down", "--volumes", "--yes")
        assert (done.code, words in done.err) == (2, True), done
    assert (stacks.start_times(shop), shop.project.applied.is_dir()) == (started, True)


@pytest.mark.parametrize("made", ["copied", "checked out", "copied from an earlier release"])
def test_another_folder_acts_only_after_it_has_taken_over(shop, haop, folder, made):
    root, harmless = shop.project.root, ("salvage", "remove", "--older", "100d", "--yes")
    if made == "copied from an earlier release":
        for place in (shop.project.dot_haop, shop.project.records):
            (place / "folder.json").unlink()
    copy = copy_of(root, folder / "copy")
    if made == "checked out":
        shutil.rmtree(copy / ".haop")
        shutil.rmtree(copy / "stack")
    assert (done := haop("-C", "copy", "join")).code == 0, done
    for command in ("psql", "down", "up --yes", "down --volumes --yes"):
        assert_refused(copy, root, command)
    assert haop("-C", str(root), *harmless).code == 0

    for command in (("join", "--take-over"), ("up", "--yes"), harmless):
        assert (done := haop("-C", "copy", *command)).code == 0, done
    assert_refused(root, copy, "down --volumes --yes")
    shutil.rmtree(copy)
    assert haop("-C", str(root), *harmless).code == haop("-C", str(root), "up", "--yes").code == 0
    assert support.sql(shop, support.primary_of(shop), "SELECT count(*) FROM kept", database="shop") == [(10,)]


def test_bad_input_is_one_error_without_a_secret(shop, haop, folder):
    (folder / "file").touch()
    done = haop("join", "file/shop", "--name", shop.project.spec.name)
    assert (done.code, "is a file" in done.err) == (2, True)
    text = (env := shop.project.root / ".env").read_text()
    env.write_text(f'{text}NOTIFY_URLS="slack://hidden\n')
    try:
        done = haop("-C", str(shop.project.root), "up")
    finally:
        env.write_text(text)
    assert (done.code, "unterminated quoted value" in done.err, "hidden" in done.err) == (2, True, False), done


def test_join_writes_a_deleted_folder_again_also_while_the_cluster_is_down(shop, haop):
    root, name = shop.project.root, shop.project.spec.name
    files = {each: (root / each).read_bytes() for each in ("haop.toml", ".env", ".haop/tls/ca.key")}
    assert haop("-C", str(root), "down").code == 0
    shutil.rmtree(root)
    assert "there is no cluster" in haop("join", str(root), "--name", f"{name}x").err
    assert haop("join", str(root), "--name", name).code == 0
    assert {each: (root / each).read_bytes() for each in files} == files
    assert {(root / each).stat().st_mode & 0o777 for each in (".env", ".haop/tls/ca.key")} == {0o600}
    assert haop("-C", str(root), "up").code == 0
    assert json.loads(haop("-C", str(root), "events", "--json").out.splitlines()[0])["action"] == "init"


def test_up_resets_a_password_that_nobody_knows_and_keeps_the_authority(shop, haop):
    root, primary, started = shop.project.root, support.primary_of(shop), stacks.start_times(shop)
    authority = (shop.project.tls / "ca.crt").read_bytes()
    support.sql(shop, primary, "ALTER ROLE postgres PASSWORD 'forgotten'")
    shutil.rmtree(shop.project.dot_haop)
    edit(shop, ".env", r"^(\w+_PASSWORD)=.*", r"\1=chosen-anew-\1")
    assert (done := haop("-C", str(root), "up")).code == 0, done
    shop = stacks.loaded(root)
    assert support.sql(shop, primary, "SELECT count(*) FROM kept", database="shop") == [(10,)]
    assert support.sql(shop, primary, "SELECT DISTINCT auth_method FROM pg_hba_file_rules") == [("scram-sha-256",)]
    assert (shop.project.tls / "ca.crt").read_bytes() == authority
    assert {**stacks.start_times(shop), "guard": ""} == {**started, "guard": ""}


def test_without_a_home_the_records_stay_in_the_folder_and_doctor_says_so(folder, haop, monkeypatch):
    monkeypatch.setattr("haop.core.runtimes.compose.machine.obstacle", lambda _: "Docker runs in a virtual machine")
    made = support.make_project(folder / "shop", runtime="compose", guard=True, service=True)
    with stacks.cleaned_up(made):
        assert "guard-not-a-service" in {each.code for each in up(made, Quiet()).findings}
        assert (made.project.records, made.project.state_directory.exists()) == (made.project.dot_haop, False)
        assert not process.running_guard(made.project).is_service
        assert "the guard's records and configuration" in haop("-C", "shop", "doctor", "--json").out
        (made.project.root / "haop.toml").rename(folder / "away")
        assert haop("-C", "shop", "status").code == haop("-C", "shop", "join").code == 0
