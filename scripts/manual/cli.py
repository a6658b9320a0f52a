"""Generates blixard(1) from the command tree."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from blixard.cli.main import build
from manual.roff import Page

EXITS = {
    "0": "Done.",
    "1": "The operation failed; status found a daemon that is not ready; doctor found a fault.",
    "2": "The command line or its settings cannot be used.",
    "3": "The daemon cannot be reached.",
    "4": "Not authenticated, or not permitted.",
    "130": "Interrupted.",
    "141": "The reader of standard output went away.",
}
EXAMPLES = (
    "blixard image import debian.qcow2 --name debian --version 12",
    "blixard vm create web1 --image debian:12 --memory 2GiB --disk 20GiB",
    "blixard vm list --output json",
    "blixard vm stop web1 && blixard vm delete web1 --yes",
    "blixard doctor",
)
_NO_BRACES = str.maketrans("", "", "{}")


def page() -> str:
    """Return the page as roff."""
    root = build()
    context = root.make_context("blixard", [], resilient_parsing=True)
    out = Page("blixard", 1, "work with a Blixard cluster: VMs, images, tokens")
    out.section("SYNOPSIS")
    out.paragraph("blixard [OPTIONS] COMMAND [ARGUMENTS]")
    out.section("DESCRIPTION")
    out.paragraph(
        "blixard is a client of blixardd's API. By default it calls the daemon of the host it "
        "runs on, over /run/blixard/api.sock; --endpoint or the environment names another."
    )
    out.section("OPTIONS")
    out.paragraph("These stand before the command or after it.")
    _parameters(out, root, context)
    out.section("COMMANDS")
    for command, below in _leaves(root, context):
        out.subsection(below.command_path)
        pieces = " ".join(command.collect_usage_pieces(below))
        out.paragraph(f"{below.command_path} {pieces.translate(_NO_BRACES)}")
        out.paragraph(command.help or "")
        _parameters(out, command, below)
    out.section("VALUES")
    out.paragraph(
        "Sizes are binary: 512MiB, 2G, 1.5GiB; a bare number means MiB. Times are 90s, 5m, 12h, "
        "30d; a bare number means seconds."
    )
    out.section("ENVIRONMENT")
    for parameter in root.params:
        if parameter.envvar:
            out.entry(parameter.envvar, f"As {parameter.opts[0]}.")
    out.section("EXIT STATUS")
    for code, meaning in EXITS.items():
        out.entry(code, meaning)
    out.section("EXAMPLES")
    out.example(EXAMPLES)
    out.see_also(("blixard.toml", 5), ("blixardd", 8))
    return out.text()


def _leaves(command: Any, context: Any) -> Iterator[tuple[Any, Any]]:
    for name in command.list_commands(context):
        below = command.get_command(context, name)
        inner = below.make_context(name, [], parent=context, resilient_parsing=True)
        if hasattr(below, "list_commands"):
            yield from _leaves(below, inner)
        elif not below.hidden:
            yield below, inner


def _parameters(out: Page, command: Any, context: Any) -> None:
    shared = {"output", "quiet"} if context.parent is not None else set()
    for parameter in command.params:
        if parameter.name not in shared and (record := parameter.get_help_record(context)):
            term, meaning = record
            out.entry(term.removesuffix(" <str>"), meaning)
