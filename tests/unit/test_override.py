"""haop's lines in the application's override file: removing them never costs a line of the user's."""

from dataclasses import replace

import pytest

from haop.application import compose_project, override_file
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.errors import CommandFailed, HaopError
from haop.steps.adoption import override_setup

OWN = "services:\n  app:\n    environment: { DEBUG: 1 }"
LINES = "# >>> haop adopt\n  db: { image: endpoint }\n# <<< haop adopt\n"


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "compose.override.yaml").write_text(OWN)
    return path


@pytest.fixture
def planned(file):
    project = ComposeProject(name="shop", folder=str(file.parent), files=[str(file)])
    return Override(project=project, service="db", file=str(file), copy=f"{file}.before", text=LINES)


def merge_to(monkeypatch, **service):
    monkeypatch.setattr(compose_project, "service_config", lambda *_: service)


def test_lines_that_the_user_has_added_since_the_adoption_stay(planned, file, monkeypatch):
    merge_to(monkeypatch, labels={"io.haop.guest": "shop"}, volumes=[])
    override_setup.install(planned, "data")
    assert file.read_text() == f"{OWN}\n{LINES}"
    file.write_text(f"{file.read_text()}  cache: {{ image: redis }}\n")
    override_file.remove(planned)
    assert file.read_text() == f"{OWN}\n  cache: {{ image: redis }}\n"


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        ({}, "Compose ignores haop's override"),
        ({"labels": {"io.haop.guest": "shop"}, "volumes": [{"source": "shop_data"}]}, "db mounts shop_data twice"),
    ],
)
def test_file_is_as_before_if_the_lines_do_not_have_their_effect(planned, file, monkeypatch, service, reason):
    merge_to(monkeypatch, **service)
    with pytest.raises(HaopError, match=reason):
        override_setup.install(planned, "shop_data")
    assert file.read_text() == OWN


@pytest.mark.parametrize("name", ["compose.override.yaml", "other.yaml"])
def test_the_former_override_stays_if_compose_ignores_the_new_one(planned, file, monkeypatch, name):
    override_file.write(planned)
    merge_to(monkeypatch)
    new = replace(planned, file=str(file.with_name(name)), copy=None, text=LINES.replace("endpoint", "other"))
    with pytest.raises(HaopError, match="Compose ignores"):
        override_setup.install(new, "data", former=planned)
    assert {each: each.read_text() for each in file.parent.glob("*.yaml")} == {file: f"{OWN}\n{LINES}"}


@pytest.mark.parametrize("output", [
    'failed to read /app/.env.prod: line 2: unterminated quoted value "s3cret',
    'failed to read /app/.env: Invalid template: "s3cret${"',
    "invalid interpolation format for services.app.environment.KEY. / You may need to escape any $ / s3cret${",
])  # fmt: skip
def test_an_error_of_compose_has_no_value_of_the_application(planned, monkeypatch, output):
    def fail(*_, **__):
        raise CommandFailed(f"docker failed with exit code 1: {output}", output=output)

    monkeypatch.setattr(compose_project, "run", fail)
    with pytest.raises(CommandFailed, match="Docker Compose cannot") as raised:
        compose_project.configuration(planned.project)
    assert "s3cret" not in raised.value.message + raised.value.reason


@pytest.mark.parametrize(
    ("before", "left"),
    [
        ("---\n", None),
        ("---\r\n\r\n", None),
        ("---\n# mine\n", "# mine\n\nservices: {}\n"),
        ("---\nservices: {}\n---\n", "---\nservices: {}\n"),
    ],
)
def test_removal_leaves_no_empty_document_of_a_formatter(tmp_path, before, left):
    (file := tmp_path / "compose.override.yaml").write_bytes((before + LINES).encode())
    override_file.remove(Override(project=None, service="db", file=str(file), copy=None, text=""))
    assert (file.read_text() if file.exists() else None) == left
