"""The `--help` of a restore, which fits a screen of 24 lines: the options that the restores share get no row each."""

from typing import Any

from typer.core import TyperCommand

from haop.cli.commands.restore_options import TARGETS

_TARGETS = {*TARGETS, "latest"}
_OF_EVERY_RESTORE = {"dry_run", "yes", "as_json", "help"}


class RestoreCommand(TyperCommand):
    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the argument and the command's own options as a table, and the shared options as sentences."""
        rows = {each.name: row for each in self.get_params(ctx) if (row := each.get_help_record(ctx))}
        with formatter.section("Options"):
            formatter.write_dl([row for name, row in rows.items() if name not in _TARGETS | _OF_EVERY_RESTORE])
            if targets := [row[0] for name, row in rows.items() if name in _TARGETS]:
                formatter.write_text(f"Target: {', '.join(targets[:-1])}, or {targets[-1]}.")
            formatter.write_text("--dry-run changes nothing, --yes asks nothing, and --json prints only JSON.")
