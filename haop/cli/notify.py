"""notify: messages about the cluster, to whoever is responsible."""

import typer

from haop.cli.options import load_project

app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="Messages about failovers and problems, from the guard.\n\nSee [notify] in haop.toml.",
    epilog="\b\nExamples:\n  haop notify test\n",
)


@app.callback()
def group() -> None:
    """Keep `test` a command of its own: a group with one command would become that command."""


@app.command()
def test(ctx: typer.Context) -> None:
    """Send a message to every address in .env.

    \b
    Exit codes: 0 sent, 1 an address failed, 2 there is none, or haop.toml asks for no messages.

    \b
    Examples:
      haop notify test
    """
    from haop.cli.console import OUT
    from haop.errors import HaopError, Refused
    from haop.model.config.sections import EXAMPLES
    from haop.monitoring import notifications
    from haop.monitoring.config import Monitoring
    from haop.monitoring.notifications import Notice, Severity

    project = load_project(ctx)
    name = project.spec.name
    notice = Notice(
        f"{name}: a test",
        "This address works: it gets a message after a failover, and when there is a problem.",
        Severity.GOOD,
    )
    urls = notifications.addresses(project.secrets().values)
    if not project.spec.notify and Monitoring.name not in project.spec.sidecars:
        hint = "add [notify] to haop.toml (over several hosts: [monitoring]), then haop up"
        raise Refused("nobody would send a message after a failover", hint=hint)
    results = [notifications.send(number, url, notice) for number, url in enumerate(urls, start=1)]
    for address, received in results:
        OUT.print(f"{'sent' if received else 'not sent'} to {address}", highlight=False, markup=False, soft_wrap=True)
    if not all(received for _, received in results):
        raise HaopError("an address got no message", hint=f"check it, and whether this machine reaches it; {EXAMPLES}")
