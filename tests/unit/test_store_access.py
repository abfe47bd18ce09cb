"""The address and the secrets of a store: their sources, their errors, and the recovery file."""

import subprocess

import pytest

from haop.backup.store import recovery_file
from haop.backup.store.access import VARIABLES, StoreAccess
from haop.cli.commands import store_options
from haop.core.project import toml_text
from haop.errors import Refused

URL = "s3://backups/shop"
VALUES = {
    "OFFSITE_STORE": URL,
    "OFFSITE_ENDPOINT": "https://s3.example.com",
    "OFFSITE_KEY_ID": "id",
    "OFFSITE_KEY": "hush/key",
    "OFFSITE_PASSWORD": "hush ñ",
}
TEXT = recovery_file.render("shop", VALUES)


@pytest.fixture
def access(tmp_path, monkeypatch):
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
    return lambda text, **more: store_options.access(
        text, tmp_path, "--from", may_ask=False, needs_password=True, **more
    )


@pytest.mark.parametrize("value", ["a b#c", "$HOME`x`", "it's", "a\\\\b\\", "'\"\\$x`\\n", "two\nlines"])
def test_shell_and_haop_read_the_same_value(tmp_path, value):
    (file := tmp_path / "file").write_text(
        recovery_file.render("shop", {"OFFSITE_KEY": value, "OFFSITE_PASSWORD": "\"'"})
    )
    printed = subprocess.check_output(("sh", "-c", '. "$0"; printf %s "$OFFSITE_KEY"', file), text=True)
    assert (printed, recovery_file.read(file)["OFFSITE_KEY"]) == (value, value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "  \n\n"])
def test_file_is_read_as_editors_save_it(access, tmp_path, encoding, newline):
    (tmp_path / "shop-recovery (1).env").write_bytes(TEXT.replace("\n", newline).encode(encoding))
    assert access("shop-recovery (1).env").variables == access(f"{URL}/").variables == VALUES
    assert "hush" not in repr(access(URL))


@pytest.mark.parametrize("separator", [" ", "  ", "\t", "\u00a0"])
@pytest.mark.parametrize("password", ["two  spaces # OFFSITE_KEY=x", 'it\'s "$x" \\'])
@pytest.mark.parametrize("end", ["", "\n"])
def test_file_is_read_after_a_password_manager_has_made_one_line_of_it(access, tmp_path, separator, password, end):
    values = {
        "OFFSITE_STORE": "sftp://shop@example.com/shop",
        "OFFSITE_HOST_KEY": "ssh-ed25519 AAAAC3Nz",
        "OFFSITE_KEY": "-----BEGIN OPENSSH PRIVATE KEY-----\nb3Blbn+/\nQyNT==\n-----END OPENSSH PRIVATE KEY-----" + end,
        "OFFSITE_PASSWORD": password,
    }
    (tmp_path / "recovery.env").write_text(recovery_file.render("shop", values).replace("\n", separator) + "\n")
    assert access("recovery.env").variables == values


def test_environment_overrides_the_file_of_its_own_store(access, tmp_path, monkeypatch, capsys):
    (tmp_path / "recovery.env").write_text(TEXT)
    monkeypatch.setenv("OFFSITE_KEY", "new")
    assert access(URL).variables == VALUES | {"OFFSITE_KEY": "new"}
    assert capsys.readouterr().err.endswith("values: OFFSITE_KEY\n")
    monkeypatch.setenv("OFFSITE_STORE", "s3://backups/other")
    assert access("recovery.env").variables == VALUES


def test_two_different_files_are_refused(access, tmp_path):
    (tmp_path / "a-recovery.env").write_text(TEXT)
    (tmp_path / "b-recovery.env").write_text(TEXT.replace("hush", "other"))
    with pytest.raises(Refused, match=r"a-recovery\.env and b-recovery\.env differ"):
        access(URL)


def test_key_of_a_project_serves_only_its_bucket(access):
    assert access("s3://backups/other", of_project=VALUES).endpoint == VALUES["OFFSITE_ENDPOINT"]
    with pytest.raises(Refused, match=r"needs OFFSITE_KEY_ID, OFFSITE_KEY$"):
        access("s3://other/shop", of_project=VALUES)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("s3://backups/other", "needs OFFSITE_KEY_ID, OFFSITE_KEY, OFFSITE_PASSWORD"),
        ("sftp://shop@example.com/shop", "needs OFFSITE_HOST_KEY, OFFSITE_KEY, OFFSITE_PASSWORD"),
        ("s3://id:hush/key@backups", "takes no password"),
        ("shop:hush@example.com", "neither a store's URL nor a file"),
        ("sftp://shop@example.com:70000/shop", "expected a port"),
        ("https://example.com/shop", "expected s3://"),
        ("", "missing"),
    ],
)
def test_error_names_the_option_and_no_secret(access, tmp_path, text, message):
    (tmp_path / "recovery.env").write_text(TEXT)
    with pytest.raises(Refused, match=f"^--from: .*{message}") as raised:
        access(text)
    assert "hush" not in f"{raised.value} {raised.value.hint}"


def test_edits_replace_only_the_address():
    access = StoreAccess.from_variables(VALUES | {"OFFSITE_ENDPOINT": ""})
    config = access.edits[0].change('[offsite]\nstore = "s3://old"\nendpoint = "https://example.com"\nlimit = "5M"\n')
    assert toml_text.parse(config) == {"offsite": {"store": URL, "limit": "5M"}}
