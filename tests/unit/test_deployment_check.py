"""What a whole restore says about the versions of the application near its target."""

from types import SimpleNamespace

import pytest

from haop.application.containers import settings_digest
from haop.backup.files.choice import Choice
from haop.backup.files.manifest import Manifest
from haop.model.application_report import Image
from haop.restore.checks import deployment
from haop.restore.checks.versions import Version
from haop.restore.outcome import Verdict

TARGET, HOUR = 1_000_000, 3600
MISSING, UNKNOWN, NOTE = Verdict.MISSING, Verdict.UNKNOWN, Verdict.NOTE


def image(release):
    return Image(name="shop", id=release, fingerprint="", published=(f"shop@sha256:{release}",))


class Snapshots:
    """One snapshot five seconds after each container's creation, which counts from the target."""

    def __init__(self, *containers, **keys):
        fixed = {"project": {"folder": "/srv/shop"}, "project_name": "shop", "database": "db", "user": 0, "group": 0}
        self.manifests = {
            TARGET + created + 5: Manifest(
                **fixed,
                mounts=(),
                images={"app": image(release)},
                deployed_at={"app": TARGET + created},
                configurations={"app": "a"},
                **keys,
            )
            for created, release in containers
        }

    def at(self, time):
        return self.manifests.get(max((ended for ended in self.manifests if ended <= time), default=None))


def remarks(history, created, release, **keys):
    created_at = None if created is None else TARGET + created
    version = Version(service="app", image=image(release), created_at=created_at, **{"configuration": "a", **keys})
    return [*deployment.remarks([version], history, at=TARGET, protected_at=TARGET - 100 * HOUR)]


@pytest.mark.parametrize(
    ("containers", "verdicts"),
    [
        pytest.param([(-20, "2")], [MISSING], id="updated before the target"),
        pytest.param([(-2, "2")], [MISSING], id="its snapshot is later than the target"),
        pytest.param([(-600, "2"), (-20, "2")], [MISSING], id="created again before the target"),
        pytest.param([(-20, "2"), (60, "2")], [MISSING], id="created again after the target"),
        pytest.param([(-20, "2"), (None, "2")], [MISSING], id="taken down"),
        pytest.param([(60, "2")], [MISSING], id="updated after the target"),
        pytest.param([(None, "2")], [MISSING], id="updated after the target and taken down"),
        pytest.param([(-5 * HOUR, "2")], [NOTE], id="updated hours before"),
        pytest.param([(-20, "2"), (60, "1")], [NOTE], id="taken back"),
        pytest.param([(-30 * HOUR, "2")], [], id="updated days before"),
        pytest.param([(-20, "1"), (60, "1")], [], id="only created again"),
        pytest.param([(None, "1")], [], id="only taken down"),
    ],
)
def test_both_images_of_an_update_near_the_target_are_named(containers, verdicts):
    history = Snapshots((-90 * HOUR, "1"), *(container for container in containers if container[0] is not None))
    found = remarks(history, *containers[-1])
    assert [remark.verdict for remark in found] == verdicts
    assert all("shop@sha256:1" in remark.message and "shop@sha256:2" in remark.message for remark in found)
    assert all("haop restore deployment" in remark.hint for remark in found if remark.verdict is MISSING)


@pytest.mark.parametrize(
    ("created", "keys", "verdicts"),
    [
        (-20, {"has_replaced": True}, [UNKNOWN]),
        (-20, {"image_arrived_at": TARGET - 30}, [UNKNOWN]),
        (-20, {}, []),
        (-5 * HOUR, {"has_replaced": True}, []),
        (60, {}, [UNKNOWN]),
        (-5 * HOUR, {"next_image": image("2")}, [UNKNOWN]),
        (-5 * HOUR, {"next_image": image("2"), "next_image_tagged_at": TARGET - 2 * HOUR}, [UNKNOWN]),
        (-5 * HOUR, {"next_image": image("2"), "next_image_tagged_at": TARGET + 60}, [UNKNOWN]),
        (-50 * HOUR, {"next_image": image("2"), "next_image_tagged_at": TARGET - 30 * HOUR}, [NOTE]),
    ],
)
def test_without_snapshots_a_recent_container_is_unknown(created, keys, verdicts):
    found = remarks(Snapshots(), created, "1" if "next_image" in keys else "2", **keys)
    assert [remark.verdict for remark in found] == verdicts
    assert all("shop@sha256:2" in remark.message for remark in found)


@pytest.mark.parametrize(
    ("stored", "variables", "is_compose_5", "verdicts"),
    [
        (True, ["B=2", "A=1"], True, []),
        (True, ["A=9", "B=2"], True, [MISSING]),
        (False, ["A=1", "B=2"], True, []),
        (False, ["A=9", "B=2"], False, [MISSING]),
    ],
)
def test_another_hash_of_compose_alone_is_no_deployment(stored, variables, is_compose_5, verdicts):
    def digest(environment):
        mounts = [{"Type": "bind", "Source": "/srv/shop/uploads", "Destination": "/media"}]
        return settings_digest({"Config": {"Env": environment}, "Mounts": mounts})

    history = Snapshots((-90 * HOUR, "1"), settings={"app": digest(["A=1", "B=2"])} if stored else {})
    found = remarks(history, 60, "1", configuration="b", settings=digest(variables), has_rehashed_mounts=is_compose_5)
    assert [remark.verdict for remark in found] == verdicts


@pytest.mark.parametrize(
    ("containers", "keys", "verdicts"),
    [
        pytest.param([(-20, "2")], {"until": TARGET}, [MISSING], id="a time"),
        pytest.param([(-2, "2")], {"until": TARGET, "is_exact": True}, [MISSING], id="a restore point"),
        pytest.param([(-20, "2")], {}, [MISSING], id="an LSN"),
        pytest.param([(-600, "2"), (-20, "2")], {"until": TARGET}, [MISSING], id="created again"),
        pytest.param([(-5 * HOUR, "2")], {"until": TARGET}, [], id="updated hours before"),
        pytest.param([(-20, "1")], {"until": TARGET}, [], id="only created again"),
    ],
)
def test_lost_machine_names_the_update_before_its_target(containers, keys, verdicts):
    history = Snapshots((-90 * HOUR, "1"), *containers)
    ended = max(history.manifests)
    chosen = Choice(SimpleNamespace(began=ended - 1, ended=ended), **keys)
    found = [*deployment.of_machine(chosen, history.at(ended), history)]
    assert [remark.verdict for remark in found] == verdicts
    assert all("shop@sha256:1" in remark.message and "shop@sha256:2" in remark.message for remark in found)
    assert all("haop restore deployment" in remark.hint for remark in found)


def test_a_rotated_password_is_no_other_setting():
    def digest(password, host="db"):
        variables = [f"DB_PASSWORD={password}", f"DATABASE_URL=postgres://app:{password}@{host}/shop"]
        return settings_digest({"Config": {"Env": variables}, "Mounts": []})

    assert digest("first") == digest("second") != digest("second", host="other")
