"""Finds the files that Compose reads for a project. Its merged configuration has only their content."""

from pathlib import Path

from haop.application import path_origins, references
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation


def find(project: ComposeProject) -> tuple[list[str], list[str]]:
    """Return the Compose files with their `env_file`, `include` and `extends` files; and the build contexts.

    Each path begins with ".", "~" or "/", like the source of a mount. It need not exist.
    """
    site, env_files = ComposeLocation.of(project), project.variable_files
    variables = references.variables_of(env_files) | {"HOME": "~", "PWD": "."}
    files = [path_origins.relative(each, project.folder) for each in (*project.files, *env_files)]
    pending, contexts = [(each, project.folder) for each in project.files], list[str]()
    while pending:
        file, base = pending.pop()
        for kind, text in references.of(Path(file)):
            source = references.interpolated(text, variables)
            if not source.startswith(("/", "~")):
                source = path_origins.relative(f"{base}/{source}", project.folder)
            if source not in (found := contexts if kind == "build" else files):
                found.append(source)
                if kind == "compose":
                    pending.append((site.locate(source), str(Path(site.locate(source)).parent)))
    return files, contexts
