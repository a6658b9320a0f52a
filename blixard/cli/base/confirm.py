"""Asks for confirmation before a destructive command."""

from __future__ import annotations

import sys

import typer

from blixard.cli.base.failures import USAGE, CommandError
from blixard.model.errors import BlixardError, Code


def confirm(question: str, *, yes: bool) -> None:
    """Ask a yes/no question, and return only if the answer is yes or --yes was given.

    The function blocks on standard input. Call it before the event loop starts, because the loop
    would prevent Ctrl-C from interrupting the read.

    :raises CommandError: if --yes was not given and there is no terminal.
    :raises typer.Exit: if the answer is not yes.
    """
    if yes:
        return
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        error = BlixardError(Code.INVALID_ARGUMENT, f"{question}? Cannot ask without a terminal")
        raise CommandError(error, "add --yes to confirm", USAGE)
    sys.stderr.write(f"{question}? [y/N] ")
    sys.stderr.flush()
    if sys.stdin.readline().strip().lower() not in {"y", "yes"}:
        raise typer.Exit(1)
