"""Reads and edits a service's labels, environment and networks, which Compose takes as a mapping or a list. Pure."""

from haop.application.yaml_nodes import YamlError
from haop.application.yaml_text import KeyPath, YamlText, dumps


def find_entry(yaml: YamlText, section: KeyPath, name: str) -> KeyPath | None:
    """Return the path of `name: value` in a mapping, or of `name` or `name=value` in a list; None without one."""
    for path in reversed(yaml.children(section)):  # the last one counts
        if name == (yaml.value(path).partition("=")[0] if _is_list(yaml, section) else path[-1]):
            return path
    return None


def read_entry(yaml: YamlText, section: KeyPath, name: str) -> str:
    """Return the value of a label or variable, or an empty string if the section lacks the name."""
    value = yaml.value(path) if (path := find_entry(yaml, section, name)) else ""
    return value.partition("=")[2] if _is_list(yaml, section) else value


def update_entry(yaml: YamlText, section: KeyPath, name: str, value: str) -> None:
    """Change the value of a label or variable. One that the user has deleted stays deleted."""
    if path := find_entry(yaml, section, name):
        yaml.set(path, f"{name}={value}" if _is_list(yaml, section) else value)
    elif (node := yaml.find(section)) and not node.is_complete:
        raise YamlError(f"{name} may come from an anchor outside it")


def add_entry(yaml: YamlText, section: KeyPath, name: str, scalar: str | None = None) -> None:
    """Add a name at the beginning of a section that lacks the name; `scalar` is its value as YAML."""
    if find_entry(yaml, section, name):
        return
    if _is_list(yaml, section):
        yaml.insert(section, dumps(f"{name}={YamlText(scalar).value((0,))}") if scalar else name)
    else:
        yaml.insert(section, f"{name}: {scalar or 'null'}")


def escape_dollars(text: str) -> str:
    """Return the text with each dollar sign doubled, so that Compose does not interpolate a variable."""
    return text.replace("$", "$$")


def _is_list(yaml: YamlText, section: KeyPath) -> bool:
    return yaml.require(section).resolved.kind == "sequence" if yaml.find(section) else False
