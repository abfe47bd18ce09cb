"""A Compose file that Compose would take minutes to read is refused before Compose runs."""

import pytest

from haop.application import compose_project, input_files
from haop.application.compose_project import ComposeProject
from haop.errors import Refused

SERVICE = "services: {db: {image: postgres}}\n"
LISTS = "x-0: &a0 [x]\n" + "".join(f"x-{n + 1}: &a{n + 1} [{f'*a{n}, ' * 9}]\n" for n in range(12))
MERGES = "x-0: &a0 {a: b}\n" + "".join(f"x-{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(60))
DOCUMENTS = f"x-0: &a [{'x, ' * 100}]\n" + f"---\nx-1: [{'*a, ' * 100}]\n" * 20


@pytest.mark.parametrize("read", [compose_project.configuration, input_files.find])
@pytest.mark.parametrize(
    "top",
    [
        "include: [inner.yaml]",
        "include: ['${FILE:-inner.yaml}']",
        "services: {app: {extends: {file: inner.yaml}}}",
        None,
    ],
)
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (LISTS, "50,000 values"),
        ("x-a: " + "[" * 200 + "]" * 200, "nested more than 100 deep"),
        (MERGES, "50,000 values"),
        (DOCUMENTS, "50,000 values"),
        ("#" * 2**20, "larger than 1 MiB"),
    ],
    ids=["lists", "depth", "merges", "documents", "size"],
)
def test_file_past_a_limit_is_refused_with_its_name_and_its_cause(tmp_path, monkeypatch, read, top, *, text, cause):
    monkeypatch.setenv("PATH", "")  # Compose cannot run.
    (tmp_path / "inner.yaml").write_text(SERVICE + text)
    (tmp_path / "compose.yaml").write_text(top or "")
    file = tmp_path / ("compose.yaml" if top else "inner.yaml")
    with pytest.raises(Refused, match=f"inner.yaml: .*{cause}"):
        read(ComposeProject(name="shop", folder=str(tmp_path), files=[str(file)]))


def test_many_services_may_share_a_large_anchor(tmp_path):
    variables = ", ".join(f"V{number}: x" for number in range(300))
    services = "".join(f"  s{number}: *common\n" for number in range(100))
    text = f"x-common: &common {{env_file: a.env, environment: {{{variables}}}}}\nservices:\n{services}"
    (file := tmp_path / "compose.yaml").write_text(text)
    assert "./a.env" in input_files.find(ComposeProject(name="shop", folder=str(tmp_path), files=[str(file)]))[0]
