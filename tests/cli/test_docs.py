"""The documentation: its commands exist, every finding is explained, links resolve. No command is run."""

import ast
import builtins
import json
import re
import runpy
import shlex
import tomllib
from collections.abc import Iterator
from copy import deepcopy
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest
import typer
import typer.main

from benchmarks import figures
from haop.cli.app import app
from haop.model.catalogue.explanations import explanations
from haop.model.config.table import Table
from tests import checkout, shellcheck
from tests.cli.messages import ROOT, messages
from tests.manual import documented_findings
from tests.releases import golden

pytestmark = pytest.mark.quick

DOCS = ROOT / "docs"
# Pages about the source code: each path in them exists in the checkout, except those of a project or of .venv.
SOURCE_PAGES = [ROOT / "ARCHITECTURE.md", ROOT / "CONTRIBUTING.md"]
ELSEWHERE = ("haop.toml", "stack/", ".haop/", ".venv/")
BESIDE_CODE = [
    ROOT / folder / "README.md" for folder in ("compose", "haop-django", "haop/core/state", "tests/upstream")
]
PAGES = [*sorted(ROOT.glob("*.md")), figures.PAGE, *BESIDE_CODE, *sorted(DOCS.rglob("*.md"))]
IDS = [str(page.relative_to(ROOT)) for page in PAGES]

# The note of a restore in a timeline's history file begins like the command.
CALL = re.compile(r"(?<!pipx inject )\bhaop (?!restore (?:at=|'|\.\*))([^\n;,:()`&|\"]*)")
TRANSLATIONS = json.loads((DOCS / "es" / "sources.json").read_text())

# The project has published no repository, no site, no image and no package: a stranger may own each of these names.
UNPUBLISHED = re.compile(
    r"(github\.com|gitlab\.com|docker\.io|ghcr\.io|pypi\.org/project)[/:]haop\b"
    r"|(?<![\w.])haop\.((readthedocs\.|github\.)?io|org|com|dev)\b"
    r"|\b(pipx?|pip3|uv tool|uv) (install|add|run)( -\S+)* ['\"]?haop(-django)?(?![\w./-])"
)
_HASH = r"(?<![\w/.-])(?=\d*[a-f])(?=[a-f]*\d)[0-9a-f]{7,40}(?![\w-])"
_MONTHS = "January|February|March|April|May|June|July|August|September|October|November|December"
# 2026-01-31 is the date of all examples.
HISTORY = re.compile(rf"{_HASH}|\b(?!2026-01-31)20\d\d-\d\d-\d\d\b|\b({_MONTHS}) 20\d\d\b")

# Where the source has finding codes: in these keyword arguments, and in the first argument of these functions.
CODE_KEYWORDS = {"code", "check"}
CODE_MAKERS = {"_check"}
# typer vendors click, so its exception classes are reachable only through typer's own.
_UsageError: type[Exception] = typer.BadParameter.__mro__[1]
_SHELLS = {"sh", "bash", "console"}
# Words that follow "haop" in a sentence, and are not commands.
VERBS = {
    "are", "as", "asks", "cannot", "chooses", "cluster", "creates", "decides", "did", "does", "from", "has", "keeps",
    "knows", "makes", "may", "needs", "never", "on", "overwrites", "runs", "sets", "supports", "that", "to", "uses",
    "do", "starts", "stops", "will", "works", "would", "writes", "adds", "compared", "compares", "only", "protects",
}  # fmt: skip


@pytest.mark.parametrize(
    "name",
    ["adoption_codes", "command_index", "commands", "configuration", "deployments", "findings", "metrics", "records"],
)
def test_generated_page_is_up_to_date(name: str) -> None:
    """Line breaks are ignored: a library chooses them."""
    written = tool(name)
    assert written["PAGE"].read_text().split() == written["page"]().split(), f"run: .venv/bin/python docs/{name}.py"


def test_the_configuration_page_has_every_key_that_the_source_reads() -> None:
    """Also a key that the generator's samples do not make the loader read."""
    readers = tool("configuration")["TYPES"]
    public = {name for name in vars(Table) if not name.startswith("_")}
    assert public - {"key", "close", "table", "tables"} == readers.keys(), "name its type in docs/configuration.py"
    sources = (path.read_text() for path in (ROOT / "haop").rglob("*.py"))
    call = re.compile(rf'\.(?:{"|".join(readers)})\(\s*"(\w+)"')
    read = {name for text in sources if "config.table import" in text for name in call.findall(text)}
    assert len(read) > 60, "it does find them"
    keys = tool("configuration")["keys"]()
    assert not read - {key.rpartition(".")[2] for key in keys}, "add a table to SAMPLES of docs/configuration.py"
    listed = {name for name in golden.current("configuration") if " " not in name and "objectives.kill" not in name}
    tables = {name.removesuffix("[]") for name in tool("configuration")["SENTENCES"]["tables"]}
    assert listed - keys.keys() - tables == {"postgres"}


def test_the_configuration_page_has_every_key_of_the_env_template() -> None:
    keys = re.findall(r"(?m)^([A-Z_]+)=", (ROOT / "templates" / "project" / "env.j2").read_text())
    assert {*keys} < tool("configuration")["env_keys"]()


def test_writing_a_documented_default_changes_nothing() -> None:
    generator = tool("configuration")
    for key, value in generator["defaults"]().items():
        if key.startswith("postgres.sizing."):  # these come from postgresql.conf, not from the loader
            continue
        table, name = key.split(".")
        samples = generator["SAMPLES"]
        owner = {"patroni": 2, "etcd": 2, "hosts[]": 2, "cluster": 1, "local": 1}.get(table, 0)
        without, with_it = deepcopy(samples[owner]), deepcopy(samples[owner])
        for document in (without, with_it) if table == "web" else ():  # the pages count only with one to request
            document["web"]["read_page"] = "/"
        (with_it["hosts"][0] if table == "hosts[]" else with_it.setdefault(table, {}))[name] = value
        assert generator["load"](with_it) == generator["load"](without), key


def test_the_navigation_has_every_page_once() -> None:
    site = tool("build_site")
    listed = [page for pages in site["PARTS"].values() for page in pages if not page.startswith(site["OUTSIDE"])]
    assert sorted(listed) == sorted(page.name for page in DOCS.glob("*.md")), "docs/site.toml"


def test_start_tasks_and_emergencies_are_translated_and_nothing_else() -> None:
    site = tool("build_site")
    english = [page for part in site["TRANSLATED"] for page in site["PARTS"][part]]
    assert sorted(source["english"].replace("..", site["OUTSIDE"]) for source in TRANSLATIONS.values()) == sorted(
        english
    )
    assert sorted(TRANSLATIONS) == sorted(page.name for page in (DOCS / "es").glob("*.md"))


@cache
def tool(name: str) -> dict[str, Any]:
    """The names that a script of docs/ defines."""
    return runpy.run_path(str(DOCS / f"{name}.py"))


@pytest.mark.parametrize("page", PAGES, ids=IDS)
def test_every_command_in_a_page_exists_with_its_options(page: Path) -> None:
    assert_commands_exist(re.sub(r"(?s)### Removed spellings\n.*?\n#", "", page.read_text()))


def test_every_command_of_haop_explain_exists_with_its_options() -> None:
    assert_commands_exist("\n\n".join(each.markdown for each in explanations()))


def test_every_code_that_a_page_gives_to_haop_explain_exists() -> None:
    codes = {code for page in PAGES for code in re.findall(r"`haop\s+explain\s+([a-z_-]+)`", page.read_text())}
    assert len(codes) > 20, "it does find them"
    assert not codes - {each.code for each in explanations()}


def assert_commands_exist(text: str) -> None:
    wrong = [f"{line}: {why}" for line in in_blocks(text) if (why := usage_error(line))]
    wrong += [f"{span}: {why}" for span in in_spans(text) if (why := usage_error(as_command(span), mention=True))]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "line",
    ["haop statsu", "haop status --jsno", "haop drill failover --fault flood", "haop rejoin", "haop up db1 db2 db3",
     "echo $(haop up --purge)", "cd shop && haop statsu", "haop -D shop up"],
)  # fmt: skip
def test_unknown_command_or_option_is_detected(line: str) -> None:
    assert usage_error(line)


@pytest.mark.parametrize("page", PAGES, ids=IDS)
def test_every_link_resolves(page: Path) -> None:
    for target in re.findall(r"\]\(([^)\s]+)\)", outside_of_blocks(page.read_text())):
        if "://" in target:
            continue
        path, _, heading = target.partition("#")
        file = (page.parent / path).resolve() if path else page
        assert file.exists(), target
        assert not heading or heading in anchors(file), target


def test_every_link_of_haop_explain_resolves() -> None:
    """The manual has only one line of each text."""
    for each in explanations():
        for path, heading in re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", each.markdown):
            page = DOCS / (path or each.page)
            assert page.exists(), f"{each.code}: {path}"
            assert not heading or heading in anchors(page), f"{each.code}: {path}#{heading}"


def test_the_benchmark_tables_have_the_recorded_figures() -> None:
    text = figures.PAGE.read_text()
    assert text == figures.pages()[figures.PAGE], "run: .venv/bin/python -m benchmarks.figures"
    assert re.findall(r"<!-- (\w+) -->", text) == [*figures.TABLES]
    assert figures.read().keys() == figures.TABLES.keys()


def test_the_readme_repeats_the_recorded_figures() -> None:
    text = figures.FRONT_PAGE.read_text()
    assert "| <!-- survival -->" in text
    assert text == figures.pages()[figures.FRONT_PAGE], "run: .venv/bin/python -m benchmarks.figures"


@pytest.mark.parametrize("name", figures.TABLES)
def test_every_cell_of_a_benchmark_is_measured(name: str) -> None:
    recorded, table = figures.read()[name], figures.TABLES[name]
    assert [(row, column) for row in table.rows for column in table.columns if column not in recorded[row]] == []


def test_a_recorded_figure_reaches_both_pages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("FIGURES", "PAGE", "FRONT_PAGE"):
        (tmp_path / name).write_text(getattr(figures, name).read_text())
        monkeypatch.setattr(figures, name, tmp_path / name)
    expected = json.loads(figures.FIGURES.read_text())
    expected["survival"]["memory"]["two"] = [1234.4]
    figures.record("survival", "two", {"memory": 1234.4})
    assert "| 1234 MiB |" in figures.PAGE.read_text()
    assert "| 1234 MiB; " in figures.FRONT_PAGE.read_text()
    assert json.loads(figures.FIGURES.read_text()) == expected


@pytest.mark.parametrize("name", sorted(page.name for page in (DOCS / "es").glob("*.md")))
def test_a_translation_follows_the_current_english_page(name: str) -> None:
    english, spanish = (DOCS / TRANSLATIONS[name]["english"]).read_text(), (DOCS / "es" / name).read_text()
    digest = tool("translations")["digest"](english)
    remedy = f"update docs/es/{name}, then run: .venv/bin/python docs/translations.py docs/es/{name}"
    assert digest == TRANSLATIONS[name]["sha256"], remedy
    for part in ("\n## ", "\n```", "\n|"):
        assert spanish.count(part) >= english.count(part), "a section, an example or a row of a table is missing"


def test_no_file_names_an_unpublished_address_or_package() -> None:
    # tests/releases has what earlier releases wrote.
    files = [path for path in checkout.files() if path != Path(__file__) and "releases" not in path.parts]
    assert ROOT / "templates" / "monitoring" / "monitoring.sh.j2" in files
    found = {str(path): match[0] for path in files if (match := UNPUBLISHED.search(path.read_text(errors="replace")))}
    assert not found


@pytest.mark.parametrize(
    "text", ["https://github.com/haop/haop", "pip install 'haop[notify]'", "pip install -U haop-django"]
)
def test_an_unpublished_address_is_found(text: str) -> None:
    assert UNPUBLISHED.search(text)


def test_no_page_has_a_commit_hash_or_a_date() -> None:
    """Except tests/releases/README.md, which names the commit with which each stored format begins."""
    exempt = {ROOT / "tests" / "releases" / "README.md"}
    pages = [path for path in checkout.files() if path.suffix == ".md" and path not in exempt]
    assert figures.PAGE in pages
    assert not {str(page): match[0] for page in pages if (match := HISTORY.search(page.read_text()))}


@pytest.mark.parametrize("text", ["commit fc1f6fd,", "(`53670ee`)", "Run of 2026-11-24", "of late November 2026"])
def test_a_commit_hash_or_a_date_is_found(text: str) -> None:
    assert HISTORY.search(text)


def test_shellcheck_notices_a_template_that_it_does_not_render() -> None:
    scripts = {
        str(path.relative_to(shellcheck.TEMPLATES)).removesuffix(".j2")
        for path in shellcheck.TEMPLATES.rglob("*.sh.j2")
    }
    own = {f"pooler/{path.name}" for path in shellcheck.TEMPLATES.glob("pooler/*.sh*")}
    assert shellcheck.unrendered(scripts - {"pooler/pooler.sh"}) == own, "other scripts include common/"


@pytest.mark.parametrize("page", SOURCE_PAGES, ids=lambda page: page.name)
def test_paths_and_names_in_a_page_exist(page: Path) -> None:
    text = page.read_text()
    assert len(re.findall(r"`[\w.]+/", text)) > 10, "it does find paths"
    assert not [*unknown(text)]


@pytest.mark.parametrize(
    "text",
    ["`haop/engine/`", "`tests/unit/test_docs.py`", "`make chekc`", "`Engine.observing`", "`Motor`",
     "```sh\npython -m pytset\n```", "```sh\npython -m pytest 'tests/cli/test_docs.py::test_it[local]'\n```"],
)  # fmt: skip
def test_unknown_path_or_name_is_detected(text: str) -> None:
    assert [*unknown(text)]


def test_architecture_page_draws_the_layers_that_the_linter_checks() -> None:
    drawing = (ROOT / "ARCHITECTURE.md").read_text().split("## Layers")[1].split("```")[1]
    lines = [re.split("  +", line) for line in drawing.splitlines()[1:] if line]
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    layers = {each["containers"][0]: " > ".join(each["layers"]) for each in contracts if "containers" in each}
    drawn = {f"haop.{name}": within[0].replace(", ", " | ") for name, _, *within in lines if within}
    assert {"haop": " > ".join(["__main__", *(name.replace(", ", " | ") for name, *_ in lines)]), **drawn} == layers


def test_every_package_says_where_to_begin_reading() -> None:
    packages = sorted((ROOT / "haop").glob("*/__init__.py"))
    assert 10 < len(packages) <= 19, "the architecture page draws them on one screen"
    assert [path.parent.name for path in packages if "Begin with" not in " ".join(path.read_text().split())] == []


def test_every_command_in_a_hint_or_a_message_exists_with_its_options() -> None:
    files = [*(ROOT / "haop").rglob("*.py"), *(ROOT / "templates").rglob("*.*")]
    texts = {(path.relative_to(ROOT), text) for path in files if "haop " in path.read_text() for text in messages(path)}
    found = {(path, call) for path, text in texts for call in CALL.findall(text)}
    assert len(found) > 100, "it does find them"
    wrong = [f"{path}: haop {call}: {why}" for path, call in sorted(found) if (why := error_in_hint(call.split()))]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("call", ["statsu says why", "rebuild makes it anew", "up --force", "drill fialover"])
def test_unknown_command_in_a_hint_is_detected(call: str) -> None:
    assert error_in_hint(call.split())


def unknown(text: str) -> Iterator[str]:
    """The paths, modules, make targets and identifiers in a page that the checkout does not have."""
    blocks = re.findall(r"^```sh\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    for span in (*re.findall(r"`([^`]+)`", outside_of_blocks(text)), *blocks):
        targets = re.findall(r"\bmake ([a-z]+)", span)
        yield from (f"make {name}" for name in targets if f"\n{name}: " not in (ROOT / "Makefile").read_text())
        yield from (f"-m {name}" for name in re.findall(r" -m (\w+)", span) if not find_spec(name))
        for word in re.findall(r"[\w.:/-]+", span):
            path, _, test = word.partition("::")
            if re.search(r"\w/|\w\.(py|md|toml|txt|json|j2)$", path) and not path.startswith(ELSEWHERE):
                there = (ROOT / path).exists() and (not test or f"def {test}(" in (ROOT / path).read_text())
                yield from () if there else (word,)
        if re.fullmatch(r"\w+(\.\w+)?", span) and not (ROOT / span).exists():
            yield from (name for name in span.split(".") if not hasattr(builtins, name) and name not in defined())


@cache
def defined() -> frozenset[str]:
    """The classes, functions, constants and attributes of haop and of its tests."""
    files = (path for folder in ("haop", "tests") for path in (ROOT / folder).rglob("*.py"))
    name = re.compile(r"^(?: *(?:class|def) |(?=\w+(?:: .*)? = )|    (?=\w+: ))(\w+)", re.MULTILINE)
    return frozenset(found for path in files for found in name.findall(path.read_text()))


def error_in_hint(words: list[str]) -> str | None:
    """The error in a command quoted in a sentence, or None. The sentence may continue after the command."""
    command, words = command_tree(), [word.rstrip(".'") for word in words]
    if words[:1] == ["-C"]:
        words = words[2:]
    if not words or words[0] in VERBS or words[0].startswith("NODE"):
        return None
    while words and hasattr(command, "commands") and not words[0].startswith(("-", "NODE")):
        if words[0] not in command.commands:
            return f"there is no command {words[0]}"
        command, words = command.commands[words[0]], words[1:]
    options = {option for parameter in command.params for option in (*parameter.opts, *parameter.secondary_opts)}
    if unknown := {word for word in words if re.match("--?[a-z]", word)} - options - {"--help"}:
        return f"there is no option {', '.join(sorted(unknown))}"
    needs = any(parameter.metavar == "NODE" for parameter in command.params if parameter.required)
    return "NODE is missing" if needs and not re.match(r"NODE|db\d|\$HAOP_NODE", words[0] if words else "") else None


def test_exit_codes_are_listed_once() -> None:
    commands = [command_tree()]
    for command in commands:
        commands += getattr(command, "commands", {}).values()
        assert f"{command.help}{command.epilog}".count("Exit codes:") <= 1, command.name


def test_the_commands_page_has_every_exit_code() -> None:
    assert re.findall(r"(?m)^\| (\d+) \|", (DOCS / "commands.md").read_text()) == [*"012345", "130"]


def test_every_finding_is_explained_and_nothing_else() -> None:
    explained = documented_findings()
    # The codes of `haop adopt`, about a database that haop does not manage yet, have a table row each.
    remarks = set(re.findall(r"^\| `([a-z0-9-]+)` \|", (DOCS / "adopt-codes.md").read_text(), re.MULTILINE))
    found = {path.relative_to(ROOT): codes(path) for path in (ROOT / "haop").rglob("*.py")}
    of_adopt = {path for path in found if "adopt" in str(path) and path.stem not in {"findings", "unfinished"}}
    adopting = {code for path in of_adopt for code in found[path]}
    others = {code for path in found.keys() - of_adopt for code in found[path]}
    assert (sorted(others - explained), sorted(adopting - remarks)) == ([], []), "not explained"
    assert (sorted(explained - others), sorted(remarks - adopting)) == ([], []), "explained, and in no code"


def codes(path: Path) -> set[str]:
    """The finding codes that a module of haop can produce."""
    found, source = set(), path.read_text()
    if not any(word in source for word in (*(f"{keyword}=" for keyword in CODE_KEYWORDS), *CODE_MAKERS)):
        return found  # parsing takes most of the time
    for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
        words = [keyword.value for keyword in call.keywords if keyword.arg in CODE_KEYWORDS]
        maker = call.func.id if isinstance(call.func, ast.Name) else getattr(call.func, "attr", "")
        if maker in CODE_MAKERS:
            words += call.args[:1]
        for word in words:
            found |= set(string_literals(word))
    return {code for code in found if re.fullmatch(r"[a-z][a-z0-9_-]*", code)}


def string_literals(word: ast.expr) -> Iterator[str]:
    """The string literals that an expression can evaluate to."""
    match word:
        case ast.Constant(value=str(text)):
            yield text
        case ast.IfExp():
            yield from string_literals(word.body)
            yield from string_literals(word.orelse)


def in_blocks(text: str) -> Iterator[str]:
    """Lines of shell in fenced blocks that call haop; continued ones joined."""
    for language, block in re.findall(r"^```(\w*)\n(.*?)^```", text, re.DOTALL | re.MULTILINE):
        if language in _SHELLS:
            prompted = [line for line in block.splitlines() if language != "console" or line.startswith("$ ")]
            for line in "\n".join(prompted).replace("\\\n", " ").splitlines():
                if re.search(r"\bhaop ", line.partition("#")[0]):
                    yield line.removeprefix("$ ")


def in_spans(text: str) -> Iterator[str]:
    """Code in running text and in tables that calls haop, by itself or within another command."""
    spans = re.findall(r"`([^`]+)`", outside_of_blocks(text))
    yield from (span for span in spans if re.search(r"(^|\$\()haop [^{]", span))


def outside_of_blocks(text: str) -> str:
    return re.sub(r"^```.*?^```", "", text, flags=re.DOTALL | re.MULTILINE)


def as_command(span: str) -> str:
    """A synopsis as a runnable command: with its optional parts, and the first of each set of alternatives."""
    return re.sub(r"(\w+)(\|\w+)+", r"\1", re.sub(r"[\[\]]", "", span.replace(r"\|", "|")))


def usage_error(line: str, *, mention: bool = False) -> str | None:
    """The usage error of the haop calls in a shell line, or None. A mention may omit arguments."""
    for inner in re.findall(r"\$\((haop [^()]*)\)", line):
        if why := usage_error(inner, mention=mention):
            return why
    for words in calls(line):
        try:
            parse(words)
        except _UsageError as error:
            if not (mention and type(error).__name__ == "MissingParameter"):
                return str(error) or type(error).__name__
    return None


def calls(line: str) -> Iterator[list[str]]:
    """The simple commands of a line that call haop, without redirections."""
    lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
    lexer.wordchars += ":@,"
    words: list[str] = []
    for word in [*lexer, ";"]:
        if word[0] in "();|&":
            command = words[: next((at for at, it in enumerate(words) if it[0] in "<>"), None)]
            if command[:1] == ["haop"] and command[1:2] != ["COMMAND"]:
                yield command[1:]
            words = []
        else:
            words.append(word)


def parse(words: list[str]) -> None:
    """Parse as `haop` would, and run nothing."""
    command, context, name = command_tree(), None, "haop"
    while True:
        if words[-1:] in (["-h"], ["--help"]):
            return
        context = command.make_context(name, list(words), parent=context)
        rest = [*context._protected_args, *context.args]
        if not rest or not hasattr(command, "resolve_command"):
            return
        name, command, words = command.resolve_command(context, rest)


@cache
def command_tree() -> Any:
    """The commands without their callbacks: --install-completion would act while it is parsed."""
    root: Any = typer.main.get_command(app)
    commands = [root]
    for command in commands:
        commands += getattr(command, "commands", {}).values()
        for parameter in command.params:
            parameter.callback = None
    return root


def anchors(page: Path) -> set[str]:
    """Headings, as GitHub names them, and the named rows of tables."""
    text = outside_of_blocks(page.read_text())
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    rows = re.findall(r'<a id="([\w-]+)">', text)
    return {*rows, *(re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings)}
