"""`haop demo`: a complete failover in a temporary folder. It runs other commands, so it stands above their packages."""

import os
import shlex
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import open_cluster
from haop.cli.output import Result, show, styled
from haop.cli.policy import Policy
from haop.errors import Degraded, Refused
from haop.model.config.deployment import DEPLOYMENTS

if TYPE_CHECKING:
    from haop.addons.web.demo import Pages


def register(app: typer.Typer) -> None:
    app.command()(demo)


@Policy(also_on=(), lock="needs etcd", destroys=False, in_copied_folder="runs", traits=("creates state directory",))
@listed(Task.OTHER, 2)
def demo(
    ctx: typer.Context,
    keep: Annotated[bool, typer.Option("--keep", help="Leave the cluster running, and print its folder.")] = False,
    runtime: Annotated[
        Literal["local", "compose"] | None,
        typer.Option(help="local: processes; compose: containers. Default: local if PostgreSQL is installed."),
    ] = None,
    web: Annotated[
        bool,
        typer.Option("--web", help="Also run a Django application and request its pages. Only with --runtime local."),
    ] = False,
) -> None:
    """Show a real failover in a temporary cluster.

    Runs init, up, status, drill failover, events and down on free ports, then removes everything but the drill's page:
    a file haop-demo-*.html in the working folder. With --web, the exit code is 3 if a page could not be read.

    \b
    Examples:
      haop demo --keep
      haop demo --web
      haop demo --runtime compose
    """
    from haop.cli.commands import cluster, logs, setup, status
    from haop.cli.drill import commands
    from haop.core.operations.init import runs_only_in_containers
    from haop.core.project import load
    from haop.guard import boot

    runtime = runtime or ("compose" if not web and runs_only_in_containers() else "local")
    start_step = partial(_start_step, ctx)
    if web:
        _require_web(runtime)
    page: Path | None = None
    with _temporary_folder(keep=keep) as folder:
        ctx.find_root().obj = folder
        name = f"shop-demo-{os.getpid()}" if DEPLOYMENTS[runtime].in_containers else "shop"
        with (step := start_step(f"init {name} --runtime {runtime} --durability sync")):
            setup.init(step, Path(), name=name, runtime=runtime, durability="sync", database="shop")
        boot.decline(load(folder))
        cleanup = [f"haop -C {shlex.quote(str(folder))} down --volumes"]
        try:
            with (step := start_step("up")):
                cluster.up(step, yes=True)
            with (step := start_step("status")):
                status.status(step)
            with _application(ctx, cleanup.insert, keep=keep) if web else nullcontext():
                with (step := start_step("drill failover --yes")):
                    try:
                        commands.failover(step, yes=True)
                    finally:
                        page = _save_page(folder)
                with (step := start_step("events")):
                    logs.events(step)
        finally:
            _finish(start_step, folder, page, cleanup if keep else [])


def _finish(start_step: Callable[[str], typer.Context], folder: Path, page: Path | None, cleanup: list[str]) -> None:
    """Print the path of the drill's page. Remove the cluster; if it is kept, print how to remove it."""
    from haop.cli.commands import cluster

    if page:
        show(f"\nthe drill's page, for a browser: {page}")
    if cleanup:
        show(f"\nthe cluster is running in {folder}; to remove it: {'; '.join(cleanup)}")
        return
    with (step := start_step("down --volumes --yes")):
        cluster.down(step, volumes=True, yes=True)


def _save_page(folder: Path) -> Path | None:
    """Copy the drill's page out of the project: to the working folder, or else to the temporary directory."""
    from haop.drills.records import DRILL_PAGE
    from haop.system import state_file

    for page in folder.glob(DRILL_PAGE.in_project):
        for destination in (Path.cwd(), Path(tempfile.gettempdir())):
            target = destination / f"haop-demo-{page.name}"
            with suppress(OSError):
                state_file.replace(target, page.read_bytes())
                return target
    return None


def _start_step(ctx: typer.Context, command: str) -> typer.Context:
    show(Result([styled(f"\n$ haop {command}", "bold")]))
    return typer.Context(ctx.command, parent=ctx)  # the command's locks are released with its context


def _require_web(runtime: str) -> None:
    from haop.addons.web import demo as demo_web

    if DEPLOYMENTS[runtime].in_containers:
        raise Refused(
            "--web works only with --runtime local",
            hint="on Compose, haop init --web runs the same application",
        )
    demo_web.require()


@contextmanager
def _application(ctx: typer.Context, add_cleanup: Callable[[int, str], None], *, keep: bool) -> Iterator[None]:
    """Run the application; with `keep` it stays running, and `add_cleanup` gets the command that stops it."""
    from haop.addons.web import demo as demo_web

    cluster, steps = open_cluster(ctx), Terminal()
    show(Result([styled("\nthe application", "bold")]))
    with steps.step("create tables and items"):
        demo_web.prepare(cluster)
    with steps.step("start the application"):
        site = demo_web.start(cluster)
    show(f"{site.url}live/ shows which node answers each query")
    try:
        with demo_web.requesting_pages(site) as pages:
            yield
    finally:
        if keep:
            add_cleanup(0, f"kill {site.pid}")
        else:
            demo_web.stop_site(site)
        _print_summary(pages)
    if pages.failed:
        raise Degraded(f"{pages.failed} of {pages.requested} page requests failed; the first: {pages.problem}")


def _print_summary(pages: Pages) -> None:
    show(
        f"\n{pages.requested} page requests during the drill; {pages.failed} failed, the slowest took "
        f"{pages.slowest_seconds:.2f} s"
    )


@contextmanager
def _temporary_folder(*, keep: bool) -> Iterator[Path]:
    """Yield a folder that the servers' user can enter."""
    folder = Path(tempfile.mkdtemp(prefix="haop-demo-"))
    folder.chmod(0o755)
    try:
        yield folder
    finally:
        if not keep:
            shutil.rmtree(folder)
