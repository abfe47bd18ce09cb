"""Third-party applications from the package index, set up as usual, with the kit's lines added."""

import os
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from haop.cluster import Cluster
from tests.django.serving import REPOSITORY, urls

HERE = Path(__file__).parent


@dataclass(frozen=True, kw_only=True)
class Packaged:
    """An application: how to install it and create its project, its pages, and a form that writes.

    Pages that write on GET need the primary, and return 503 without one. `writing` lists them with the reason.
    """

    name: str
    requirements: tuple[str, ...]
    project: str  # subfolder whose files are copied over the project that `made_by` creates
    made_by: tuple[str, ...]
    anonymous: tuple[str, ...]
    logged_in: tuple[str, ...]
    writing: Mapping[str, str] = field(default_factory=dict)  # path -> why a GET writes
    form: tuple[str, str]  # a page with a field `name`, and the table that stores it
    more: Mapping[str, str] = field(default_factory=dict)  # the form's other fields


WAGTAIL = Packaged(
    name="wagtail",
    requirements=("wagtail>=8",),
    project="wagtail_site",
    made_by=("wagtail", "start", "shopsite", "."),
    anonymous=(
        "/",
        "/search/?query=page",
        "/about/",
        "/about/team/",
        "/admin/login/",
        "/admin/password_reset/",
        "/django-admin/login/",
        "/documents/1/notes.txt",
        "/news/",
        "/news/first/",
        "/sitemap.xml",
    ),
    logged_in=(
        "/admin/",
        "/admin/pages/",
        "/admin/pages/{home}/",
        "/admin/images/",
        "/admin/documents/",
        "/admin/users/",
        "/admin/groups/",
        "/admin/sites/",
        "/admin/collections/",
        "/admin/redirects/",
        "/admin/reports/site-history/",
        "/admin/account/",
    ),
    writing={"/admin/pages/{home}/edit/": "it notes who edits a page, to warn a second editor"},
    form=("/admin/collections/add/", "wagtailcore_collection"),
    more={"parent": "1"},
)

OSCAR = Packaged(
    name="oscar",
    requirements=("django-oscar>=4.2", "sorl-thumbnail>=12.10"),
    project="oscar_site",
    made_by=("django-admin", "startproject", "shopsite", "."),
    anonymous=(
        "/catalogue/",
        "/dashboard/login/",
        "/catalogue/category/books_1/",
        "/search/?q=book",
        "/basket/",
        "/accounts/login/",
        "/password-reset/",
        "/offers/",
        "/catalogue/a-book_1/reviews/",
        "/admin/login/",
    ),
    logged_in=(
        "/accounts/profile/",
        "/accounts/orders/",
        "/accounts/addresses/",
        "/accounts/wishlists/",
        "/dashboard/",
        "/dashboard/catalogue/",
        "/dashboard/orders/",
        "/dashboard/users/",
        "/dashboard/offers/",
        "/dashboard/reports/",
    ),
    writing={"/catalogue/a-book_1/": "it counts its visits"},
    form=("/dashboard/partners/create/", "partner_partner"),
)


@dataclass(frozen=True)
class Installed:
    """An installed application, with its tables and some content."""

    what: Packaged
    folder: Path
    environment: Mapping[str, str]
    facts: Mapping[str, str]  # values for the {braces} in the pages' paths; `session` is a superuser's

    def pages(self, *paths: str) -> tuple[str, ...]:
        return tuple(path.format_map(self.facts) for path in paths)


def install(what: Packaged, cluster: Cluster, folder: Path) -> Installed:
    """Install the application into that folder, using the cluster's database."""
    packages, site = folder / "packages", folder / what.name
    site.mkdir()
    pip = ("-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--target", str(packages))
    _run_python(*pip, *what.requirements, cwd=folder, environment={})
    environment = {"PYTHONPATH": f"{site}:{packages}:{REPOSITORY}", "DJANGO_SETTINGS_MODULE": "settings_with_haop"}
    variables = urls(cluster) | environment
    program, *arguments = what.made_by
    _run_python(str(packages / "bin" / program), *arguments, cwd=site, environment={"PYTHONPATH": str(packages)})
    for file in (HERE / "superuser.py", *(HERE / what.project).iterdir()):
        if file.is_file():
            (site / file.name).write_bytes(file.read_bytes())
    _run_python("-m", "django", "migrate", "--verbosity=0", cwd=site, environment=variables)
    lines = _run_python("content.py", cwd=site, environment=variables).splitlines()
    return Installed(what, site, environment, dict(line.split("=", 1) for line in lines if "=" in line))


def _run_python(*argv: str, cwd: Path, environment: Mapping[str, str]) -> str:
    done = subprocess.run(
        (sys.executable, *argv),
        cwd=cwd,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-3000:]
    return done.stdout
