"""Prints, as JSON by kind, the public names of the haop that this Python imports. Starts no server.

It runs on every release, so it finds things by the names of classes and functions, and not by their modules.
"""

import ast
import contextlib
import gc
import importlib
import inspect
import io
import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import django
import typer
from django.conf import settings

import haop

PACKAGE = Path(haop.__file__).parent
ROOT = PACKAGE.parent
gc.disable()  # collections would take most of the time
SOURCES = {path: [*ast.walk(ast.parse(path.read_text()))] for path in sorted(PACKAGE.rglob("*.py"))}
gc.freeze()  # so that `instances` does not search the syntax trees
KIT = {path: tree for path, tree in SOURCES.items() if path.is_relative_to(PACKAGE / "django")}

_COMMON = """
database = {name = "shop", owner = "shop"}
databases = [{name = "wiki", owner = "wiki"}]
roles = [{name = "reports"}]
nodes = [{name = "db1", port = 5432}, {name = "db2", port = 5433}]
"""
# Together these make haop read every key: an optional table is read only if it is present.
CONFIGURATIONS = (
    _COMMON
    + """
    cluster = {name = "shop", postgres = 17, runtime = "local", engine = "streaming"}
    web = {url = "http://127.0.0.1:8000"}
    objectives.kill = {}
    """,
    _COMMON
    + """
    cluster = {name = "shop", postgres = 17, runtime = "compose"}
    backup = {repository = "/backups", times = []}
    offsite = {store = "s3://backups"}
    pooler = {size = 5}
    follow = {}
    monitoring = {}
    web = {}
    """,
    _COMMON
    + """
    cluster = {name = "shop", postgres = 17, runtime = "hosts", engine = "patroni"}
    hosts = [{name = "h1"}]
    """,
    """
    cluster = {name = "shop", postgres = 17, runtime = "container"}
    container = {name = "db"}
    database = {name = "shop", owner = "shop"}
    backup = {repository = "/backups"}
    """,
)


def main() -> None:
    for path in SOURCES.keys() - KIT.keys():
        # Programs for containers import what only their images have.
        with contextlib.suppress(ModuleNotFoundError):
            if path.stem != "__main__":
                importlib.import_module(
                    ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
                )
    root = max((typer.main.get_command(app) for app in instances("Typer")), key=lambda app: len([*commands(app)]))
    kinds = {
        "commands": (line for name, command in commands(root) for line in usage(name, command)),
        "exit-codes": (line for name, command in commands(root) for line in exit_codes(name, command)),
        "configuration": configuration(root),
        "variables": variables(),
        "findings": findings(),
        "events": events(),
        "metrics": metrics(),
        "django": kit(),
    }
    print(json.dumps({kind: sorted(set(names)) for kind, names in kinds.items()}))


def instances(class_name: str) -> list:
    """The objects of every class of that name, and of its subclasses."""
    objects = gc.get_objects()
    classes = {kind for kind in set(map(type, objects)) if any(base.__name__ == class_name for base in kind.__mro__)}
    return [each for each in objects if type(each) in classes]


def nodes(kind: type, sources=SOURCES) -> Iterator:
    return (node for tree in sources.values() for node in tree if type(node) is kind)


CALLS = [(getattr(call.func, "id", None) or getattr(call.func, "attr", ""), call) for call in nodes(ast.Call)]


def literals(node: ast.expr) -> Iterator[str]:
    """The strings that an expression can be, where the source spells them out."""
    match node:
        case ast.Constant(value=str(text)):
            yield text
        case ast.IfExp():
            yield from literals(node.body)
            yield from literals(node.orelse)


def commands(command, name: str = "haop") -> Iterator:
    yield name, command
    for word, child in getattr(command, "commands", {}).items():
        yield from commands(child, f"{name} {word}")


def usage(name: str, command) -> Iterator[str]:
    """The command, its options and their choices, and its arguments by position."""
    yield name
    if not any(parameter.required for parameter in command.params):
        yield f"{name} (requires no argument)"
    arguments = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
    for parameter in command.params:
        if parameter in arguments:
            yield f"{name} ARGUMENT{arguments.index(parameter) + 1}{'...' if parameter.nargs == -1 else ''}"
            continue
        for flag in (*parameter.opts, *parameter.secondary_opts):
            yield f"{name} {flag}" if parameter.is_flag else f"{name} {flag} VALUE"
            yield from (f"{name} {flag} {choice}" for choice in getattr(parameter.type, "choices", ()))
            if parameter.multiple:
                yield f"{name} {flag} (repeatable)"


def exit_codes(name: str, command) -> Iterator[str]:
    """The exit codes that the command's help documents."""
    text = f"{command.help}\n\n{command.epilog}".replace("\n\n\b\n  0", "\n  0")
    for paragraph in re.findall(r"(?s)Exit codes:(.*?)(?:\n\n|$)", text):
        yield from (f"{name}: {code}" for code in re.findall(r"(?:^|[,;\n])\s*(\d+) ", paragraph))


def configuration(root) -> Iterator[str]:
    """The keys of haop.toml that haop reads, and the allowed values of enumerated keys."""
    (table,) = {each for each in instances("type") if each.__name__ == "Table" and hasattr(each, "_take")}
    take, choice, found = table._take, table.choice, []

    def spy_on_take(self, name, *arguments, **keywords):
        found.append(self.key(name))
        if name == "engine" and name in self.values:  # its choices are checked elsewhere
            found.append(f'{self.key(name)} = "{self.values[name]}"')
        return take(self, name, *arguments, **keywords)

    def spy_on_choice(self, name, choices, *arguments, **keywords):
        found.extend(f"{self.key(name)} = {json.dumps(value)}" for value in choices)
        return choice(self, name, choices, *arguments, **keywords)

    table._take, table.choice = spy_on_take, spy_on_choice
    table.close = lambda _: None  # an older release does not know every table
    for text in CONFIGURATIONS:
        with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(io.StringIO()):
            Path(folder, "haop.toml").write_text(text)
            root.main(["-C", folder, "drill", "history"], standalone_mode=False)
    return (re.sub(r"\[\d+\]", "[]", key) for key in found if not key.endswith('"h1"'))


def variables() -> Iterator[str]:
    """Keys of .env, variables that haop reads or gives to an application, and the settings of the Django kit."""
    for template in (ROOT / "templates").rglob("*env.j2"):
        yield from re.findall(r"(?m)^([A-Z_]+)=", template.read_text())
    public = r"(DATABASE|REDIS|OFFSITE|NOTIFY|HEARTBEAT)_[A-Z_]+|HAOP_PG_BINDIR|HAOP_SIZING|HAOP_GUARD_AT_BOOT"
    for pattern, sources in ((public, SOURCES), ("HAOP_[A-Z_]+", KIT)):
        yield from (node.value for node in nodes(ast.Constant, sources) if re.fullmatch(pattern, str(node.value)))


def findings() -> Iterator[str]:
    """Codes of status, doctor, check and adopt, and the ids of the kit's system checks."""
    words = [
        word
        for _, call in CALLS
        for each in call.keywords
        if each.arg in {"code", "check", "id"}
        for word in literals(each.value)
    ]
    # The rules of adopt are tuples of a condition, a code, a message and a hint.
    rules = nodes(ast.Tuple, {path: tree for path, tree in SOURCES.items() if "adopt" in str(path.relative_to(ROOT))})
    words += [
        word
        for rule in rules
        if len(rule.elts) == 4 and not isinstance(rule.elts[0], ast.Constant)
        for word in literals(rule.elts[1])
    ]
    words += [check.code for check in instances("Check") if hasattr(check, "code")]
    return (word for word in words if re.fullmatch(r"[a-z][a-z0-9_-]*|haop\.[EWI]\d+", word))


def events() -> Iterator[str]:
    """The values of `action` in `haop events --json`."""
    of_store = {*nodes(ast.Call, {path: tree for path, tree in SOURCES.items() if path.match("store/worker/*")})}
    for function, call in CALLS:
        if function in {"record", "_record", "audited"} and call not in of_store:  # Those write its state files.
            action = call.args[:1] if isinstance(call.func, ast.Attribute) and function != "audited" else call.args[1:2]
            yield from (word for node in action for word in literals(node))
        if function == "Event":
            yield from (word for each in call.keywords if each.arg == "action" for word in literals(each.value))
    # The guard records a failed action as "guard" plus the action's name.
    guard = {path: tree for path, tree in SOURCES.items() if "guard" in path.relative_to(PACKAGE).parts}
    for assignment in nodes(ast.AnnAssign, guard):
        if getattr(assignment.target, "id", "") == "what" and assignment.value:
            yield from (f"guard {word}" for word in literals(assignment.value))
    for call in nodes(ast.Call, {path: tree for path, tree in guard.items() if path.stem not in {"acts", "actions"}}):
        if getattr(call.func, "attr", "") in {"_attempt", "report_problem", "_report_problem"}:
            yield from (f"guard {word}" for word in literals(call.args[0]))
    yield from (f"drill {drill.command}" for drill in instances("Drill"))


def metrics() -> Iterator[str]:
    """Metrics with their labels, of the guard and of the kit, and alerts."""
    found = [(metric.name, metric.labels) for metric in instances("Metric") if hasattr(metric, "labels")]
    for function, call in CALLS:
        if function == "Gauge":
            found.append((call.args[0].value, ast.literal_eval(call.args[2]) if call.args[2:] else ()))
    for name, labels in found:
        yield name
        yield from (f"{name}{{{label}}}" for label in labels)
    yield from (f"alert {call.args[0].value}" for function, call in CALLS if function == "Alert")
    for rules in (ROOT / "templates").rglob("alerts.yml"):  # in the releases
        yield from (f"alert {name}" for name in re.findall(r"- alert: (\w+)", rules.read_text()))


def kit() -> Iterator[str]:
    """The public names of haop.django; the modules named here are public too."""
    settings.configure(INSTALLED_APPS=["haop.django"])
    django.setup()
    package = importlib.import_module("haop.django")
    for name in package.__all__:
        yield f"haop.django.{name}"
        if inspect.isfunction(function := getattr(package, name)):
            yield from (f"haop.django.{name}({parameter})" for parameter in inspect.signature(function).parameters)
    for name, value in vars(importlib.import_module("haop.django.signals")).items():
        if isinstance(value, django.dispatch.Signal):
            yield f"haop.django.signals.{name}"
    yield f"ENGINE {importlib.import_module('haop.django.postgresql.base').DatabaseWrapper.__module__[:-5]}"
    urls = importlib.import_module("haop.django.urls")
    yield from (f"route /{route.pattern} named {urls.app_name}:{route.name}" for route in urls.urlpatterns)
    templates = PACKAGE / "django" / "templates"
    yield from (f"template {path.relative_to(templates)}" for path in templates.rglob("*.html"))
    (database,) = (each for each in instances("type") if each.__name__ == "RequestDatabase")
    yield from (f"request.database.{name}" for name in vars(database) if not name.startswith("_"))
    for assignment in nodes(ast.Assign, KIT):
        if "COOKIE" in ast.unparse(assignment.targets[0]):
            yield from (f"cookie {name}" for name in re.findall(r"'(haop_\w+)'", ast.unparse(assignment.value)))


if __name__ == "__main__":
    main()
