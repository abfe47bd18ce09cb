"""The built wheel, and an install from a git URL, work in a clean virtual environment, like the checkout."""

import io
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop import __version__
from haop.clients.postgres.binaries import installation
from haop.system import package
from tests import support
from tests.cli import pages as readme
from tests.cli.installed import build_wheel, from_each_source, install, run_checked

pytestmark = pytest.mark.usefixtures("default_ports")


@pytest.fixture(scope="module")
def workdir() -> Iterator[Path]:
    with support.folder() as path:
        yield path


@pytest.fixture(scope="module")
def wheel(workdir: Path) -> Path:
    return build_wheel(workdir)


def test_wheel_contains_templates_and_compose(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        inside = set(archive.namelist())
    for kept in ("templates", "compose", "haop"):
        for path in (readme.ROOT / kept).rglob("*"):
            if path.is_file() and "__pycache__" not in path.parts and path.suffix != ".pyc":
                name = str(path.relative_to(readme.ROOT))
                assert (name if kept == "haop" else f"haop/{name}") in inside
    in_containers = zipfile.ZipFile(io.BytesIO(package.archive())).namelist()
    assert {"haop/steps/follow/link.py", "haop/templates/follow/link.sh.j2"} <= {*in_containers} <= inside
    assert not [name for name in inside if name.startswith(("tests/", "templates/", "compose/", "benchmarks/"))]


def test_wheel_runs_in_a_clean_environment(wheel: Path, workdir: Path) -> None:
    run_checked(sys.executable, "-m", "venv", str(workdir / "venv"), cwd=workdir)
    run_checked(
        str(workdir / "venv" / "bin" / "pip"),
        "install",
        "--quiet",
        "--disable-pip-version-check",
        str(wheel),
        cwd=workdir,
    )
    haop = str(workdir / "venv" / "bin" / "haop")
    bindir = str(installation(support.installed_majors()[-1]).bindir)
    # -I: the checkout is not on the path, whatever PYTHONPATH says.
    where = run_checked(
        str(workdir / "venv" / "bin" / "python"), "-I", "-c", "import haop; print(haop.__file__)", cwd=workdir
    )
    assert where.startswith(str(workdir / "venv"))
    assert run_checked(haop, "--version", cwd=workdir).startswith("haop ")
    assert "No node accepts writes" in run_checked(haop, "explain", "no-primary", cwd=workdir)
    assert "--rm" in run_checked(haop, "explain", "auto-remove", cwd=workdir)
    files = ["haop.toml", ".env", ".env.example", ".gitignore", "stack/node.sh", "stack/postgresql.conf"]
    more: dict[str, list[str]] = {
        "local": [],
        "compose": ["stack/compose.yaml", "stack/health.sh", "stack/redis.sh", "stack/roles.sql"],
    }
    for runtime, runtime_files in more.items():
        output = run_checked(haop, "init", runtime, "--runtime", runtime, cwd=workdir, HAOP_PG_BINDIR=bindir)
        assert f"cluster '{runtime}'" in output
        for name in (*files, *runtime_files):
            assert (workdir / runtime / name).stat().st_size > 0
        run_checked(haop, "-C", runtime, "render", "--check", cwd=workdir, HAOP_PG_BINDIR=bindir)


@pytest.mark.usefixtures("default_timings")
@pytest.mark.timeout(600)
@from_each_source
def test_an_installed_haop_runs_the_tour(source: str, folder: Path) -> None:
    """On processes, with the PostgreSQL of the extra `local`."""
    environment, empty = install(source, folder, "local"), folder / "empty"
    empty.mkdir()
    with readme.removed_afterwards(empty, environment):
        screens = readme.run_all(readme.without_web(readme.tour()), empty, environment)
        readme.assert_tour(screens, empty, "local")


def test_django_kit_wheel_has_no_cli_dependencies(workdir: Path) -> None:
    # Without --wheel, build makes the sdist and then the wheel from it.
    run_checked(
        sys.executable, "-m", "build", "--outdir", str(workdir / "kit"), str(readme.ROOT / "haop-django"), cwd=workdir
    )
    kit = workdir / "kit" / f"haop_django-{__version__}-py3-none-any.whl"
    run_checked(
        sys.executable,
        "-m",
        "build",
        "--wheel",
        "--outdir",
        str(workdir),
        str(readme.ROOT / "haop-django"),
        cwd=workdir,
    )
    with zipfile.ZipFile(kit) as from_sdist, zipfile.ZipFile(workdir / kit.name) as from_checkout:
        assert sorted(from_sdist.namelist()) == sorted(from_checkout.namelist())
    run_checked(sys.executable, "-m", "venv", str(workdir / "web"), cwd=workdir)
    python, pip = str(workdir / "web" / "bin" / "python"), ("-m", "pip", "--quiet", "--disable-pip-version-check")
    run_checked(python, *pip, "install", str(kit), cwd=workdir)
    installed = {
        line.split("==")[0].lower() for line in run_checked(python, "-m", "pip", "freeze", cwd=workdir).splitlines()
    }
    assert "django" in installed
    assert not installed & {"docker", "typer", "rich", "psutil", "jinja2", "cryptography", "haop"}, installed
    (workdir / "settings.py").write_text(
        'import haop.django\nSECRET_KEY = "x"\nINSTALLED_APPS = ["haop.django"]\nDATABASES = haop.django.databases()\n'
        'MIDDLEWARE = ["haop.django.HealthCheckMiddleware"]\n'
    )
    environment = {"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "postgresql://a:b@h,i/d?sslmode=verify-full"}
    assert "no issues" in run_checked(
        python, "-m", "django", "check", cwd=workdir, PYTHONPATH=str(workdir), **environment
    )
