"""The hints for an adopted service can be followed to the letter."""

from pathlib import Path

from haop.application import override_file
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.steps.adoption import findings
from tests.unit.samples.override import rendered


def appended_to_second_file(folder: Path) -> Override:
    files = [folder / "compose.yaml", folder / "production.yaml"]
    for file in files:
        file.write_text("services: {}\n")
    project = ComposeProject(name="shop", folder=str(folder), files=[str(file) for file in files])
    lines = Override(project=project, service="db", file=str(files[1]), copy=None, text=rendered())
    files[1].write_text(f"# >>> haop adopt\n{lines.text}# <<< haop adopt\n")
    assert override_file.is_written(lines)
    return lines


def test_after_a_forgotten_file_the_hint_has_the_whole_start(folder):
    [finding] = findings._service_replaced(appended_to_second_file(folder), {"Labels": {}, "Image": "postgres"})
    assert "docker compose -p shop -f compose.yaml -f production.yaml up --detach" in str(finding.hint)


def test_an_undo_names_the_lost_folder(haop, folder):
    appended_to_second_file(folder)
    refused = haop("adopt", "--undo")
    assert refused.code == 2
    assert "write it again: haop join" in refused.err


def test_an_undo_without_lines_and_folder_names_the_repair(haop):
    assert "haop adopt SERVICE" in " ".join(haop("adopt", "--undo").err.split())
