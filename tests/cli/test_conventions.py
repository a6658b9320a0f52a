"""Checks the conventions of the help and the options, for every command in the tree."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from blixard.cli import tree
from blixard.cli.base import options
from blixard.cli.base.help import HelpPage
from blixard.cli.main import build, main

SUMMARY_MAX = 60
COLUMNS = 80
UNGROUPED_MAX = 7
VERBS = frozenset(
    """Accept Acquire Allow Attach Back Cancel Change Check Connect Copy Cordon Create Delete
    Export Fail Find Finish Follow Free Grow Import Initialize Inspect Join Keep Limit List Make
    Manage Migrate Move Pause Print Read Rebalance Release Remove Rename Renew Replace Reset
    Restore Resume Revert Revoke Run Save Schedule Set Show Shut Start Stop Take Tell Transfer
    Turn Validate Verify Wait""".split()  # noqa: SIM905
)
PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\n"


def walk(command: Any, path: str) -> Iterator[tuple[str, Any]]:
    yield path, command
    for name, child in getattr(command, "commands", {}).items():
        yield from walk(child, f"{path} {name}".strip())


ALL = dict(walk(build(), ""))
COMMANDS = {path: command for path, command in ALL.items() if not hasattr(command, "commands")}


def parse(words: list[str], *, lenient: bool = False) -> Any:
    """Parse a command line without running it, and return the innermost context."""
    command, name, context = build(), "blixard", None
    while True:
        context = command.make_context(name, words, parent=context, resilient_parsing=lenient)
        words = [*context._protected_args, *context.args]
        if not words:
            return context
        name, command, words = command.resolve_command(context, words)


def help_page(path: str) -> HelpPage:
    page: HelpPage = ALL[path].help_page(parse(path.split(), lenient=True))
    return page


def flags(command: Any) -> dict[str, Any]:
    return {flag: parameter for parameter in command.params for flag in parameter.opts}


@pytest.fixture(autouse=True)
def performed(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Record the arguments of each command instead of running it."""
    calls: list[Any] = []
    monkeypatch.setattr(options, "run_command", lambda _settings, _body, given: calls.append(given))
    monkeypatch.setenv("COLUMNS", str(COLUMNS))
    return calls


def test_the_tree_lists_every_defined_command() -> None:
    sources = Path(tree.__file__).parent.rglob("*.py")
    pattern = re.compile(r'^@command\(\s*"([^"]+)"', re.MULTILINE)
    assert {path for file in sources for path in pattern.findall(file.read_text())} == set(COMMANDS)


@pytest.mark.parametrize("path", ALL)
def test_the_summary_is_one_short_sentence_that_begins_with_a_verb(path: str) -> None:
    summary = help_page(path).paragraphs[0]
    assert summary.split()[0].rstrip(",") in VERBS
    assert len(summary) <= SUMMARY_MAX
    assert summary.endswith(".")
    assert ". " not in summary


@pytest.mark.parametrize("path", ALL)
def test_help_fits_80_columns(path: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*path.split(), "--help"]) == 0
    text = capsys.readouterr().out
    assert main([*path.split(), "-h"]) == 0
    short = capsys.readouterr().out
    assert short == text or "--help describes them" in short
    assert [line for line in (text + short).splitlines() if len(line) > COLUMNS] == []
    for name in getattr(ALL[path], "commands", {}):
        summary = help_page(f"{path} {name}".strip()).paragraphs[0]
        assert re.search(rf"^  {name}(, \S+)* +{re.escape(summary)}$", text, re.MULTILINE)


@pytest.mark.parametrize("path", COMMANDS)
def test_options_are_described_and_grouped(path: str) -> None:
    sections = help_page(path).sections
    assert [term for rows in sections.values() for term, text in rows if not text] == []
    assert len(sections.get("Options", ())) <= UNGROUPED_MAX


def test_option_groups_name_existing_options() -> None:
    known = {flag for command in COMMANDS.values() for flag in flags(command)}
    for command in COMMANDS.values():
        assert set(" ".join(command.option_groups.values()).split()) <= known


@pytest.mark.parametrize("path", ["", *COMMANDS])
def test_examples_parse(path: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh" / "id_ed25519.pub").write_text(PUBLIC_KEY)
    for name in ("token", "password", "url", "night.cedar", "ceph.key", "new.key"):
        (tmp_path / name).write_text("text")
    examples = help_page(path).examples
    assert examples
    for example in examples:
        program, *words = shlex.split(example.removeprefix("sudo ").replace("\\\n", ""))
        assert program == "blixard"
        assert parse(words).command in ([ALL[path]] if path else COMMANDS.values())


def test_commands_that_the_help_mentions_exist() -> None:
    for path in ALL:
        page = help_page(path)
        texts = [*page.paragraphs, *(text for rows in page.sections.values() for _, text in rows)]
        for mention in re.findall(r"'blixard((?: [a-z][a-z-]*(?=[ ']))+)", " ".join(texts)):
            assert mention.strip() in ALL, f"{path}: {mention}"


def _alias_cases() -> Iterator[tuple[str, str]]:
    common = {"list": "ls", "show": "get", "delete": "rm", "remove": "rm"}
    for path in COMMANDS:
        if alias := common.get(path.split()[-1]):
            yield path, alias
    yield from (("vm stop", "shutdown"), ("vm recover", "failover"), ("node drain", "evacuate"))


@pytest.mark.parametrize(("path", "alias"), list(_alias_cases()))
def test_aliases_resolve_and_appear_in_the_help(path: str, alias: str) -> None:
    group, _, name = path.rpartition(" ")
    assert parse([*group.split(), alias], lenient=True).command is COMMANDS[path]
    assert alias in help_page(path).aliases
    terms = [term for rows in help_page(group).sections.values() for term, _ in rows]
    assert f"{name}, {alias}" in terms
    assert alias not in terms


def test_vm_backup_defaults_to_create() -> None:
    assert parse(["vm", "backup", "web1"]).command is COMMANDS["vm backup create"]


def test_every_list_can_be_watched() -> None:
    lists = [path for path in COMMANDS if path.endswith(" list")]
    assert lists
    assert [path for path in lists if "--watch" not in flags(COMMANDS[path])] == []


def test_a_dry_run_never_asks(performed: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    # Without a cluster, nothing fills in the losses that a question names.
    monkeypatch.setattr("blixard.cli.base.options._format_prompt", lambda prompt, _: prompt)
    asking = {"vm backup restore": ["web1", "20270131-020000-5f3a9c01", "--replace"]}
    asking["vm cancel-copy"] = ["web1"]
    asking["pool import"] = ["fast", "--old-cluster-is-off"]
    asking["vm rebuild"] = ["web1", "--image", "golden:2"]
    asking["vm snapshot revert"] = ["web1", "before"]
    both = [path for path in COMMANDS if {"--yes", "--dry-run"} <= set(flags(COMMANDS[path]))]
    assert sorted(both) == sorted(asking)
    for path, words in asking.items():
        assert main([*path.split(), *words]) == 2  # no terminal to ask on
        performed.clear()
        assert main([*path.split(), *words, "--dry-run"]) == 0
        assert performed.pop()["dry_run"]


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("image delete debian:12 debian", "'debian' has no version"),
        ("vm backup restore web1 some-id --replace --label role", "'role' is not KEY=VALUE"),
    ],
)
def test_arguments_are_checked_before_the_question(
    line: str, problem: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(line.split()) == 2
    assert problem in capsys.readouterr().err


def test_dangerous_flags_state_their_consequence() -> None:
    consequences = {
        "--host-is-off": "split brain",
        "--alone": "split brain",
        "--data-lost": "delete their records|are lost",
        "--replace": "disks are deleted",
        "cluster token create --replace": "split brain",  # A replacement deletes no disk.
        "--force": "is lost|powered off|Overwrite|disconnected|short of memory|violates",
    }
    for path, command in COMMANDS.items():
        for flag, parameter in flags(command).items():
            consequence = consequences.get(f"{path} {flag}", consequences.get(flag, ""))
            assert re.search(consequence, parameter.help or ""), f"{path} {flag}"


@pytest.mark.parametrize(
    "pair",
    [
        ("console", "vm console"),
        ("cluster backup", "vm backup"),
        ("vm recover", "vm backup restore"),
        ("token", "cluster token"),
    ],
)
def test_similar_commands_refer_to_each_other(pair: tuple[str, str]) -> None:
    for path, other in (pair, pair[::-1]):
        assert f"'blixard {other}'" in " ".join(help_page(path).paragraphs)
