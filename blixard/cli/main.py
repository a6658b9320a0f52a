"""Runs the command tree, and turns exceptions into error messages and exit codes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import cache
from typing import Any

import typer

from blixard.cli.base import encodings, failures
from blixard.cli.base.failures import CommandError, MultiTargetError, OutputError
from blixard.cli.loader import load_root
from blixard.fileio import strict_paths


@cache
def build() -> Any:
    """Return the command tree. Each command is imported when it is first accessed."""
    return load_root()


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    strict_paths.install()
    encodings.tolerate_encoding_errors()
    try:
        return _run(arguments)
    except UnicodeEncodeError as error:
        _print_error(encodings.decoding_error_message(error), "")
        return failures.USAGE
    except OutputError as output_error:
        # Discard the buffered output, so that the interpreter does not try to flush it at exit and
        # report another error.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        if isinstance(output_error.error, BrokenPipeError):
            return failures.BROKEN_PIPE
        _print_error(f"cannot write the result: {output_error.error.strerror}", "")
        return failures.FAILED
    except KeyboardInterrupt:
        return failures.INTERRUPTED


def _run(arguments: Sequence[str] | None) -> int:
    try:
        code = build().main(args=arguments, prog_name="blixard", standalone_mode=False)
    except CommandError as failed:
        _print_error(encodings.decoding_error_message(failed) or str(failed), failed.hint)
        return failed.code
    except MultiTargetError as multi_error:
        for message, hint in multi_error.messages():
            _print_error(message, hint)
        return multi_error.code
    except typer.TyperException as error:
        context = getattr(error, "ctx", None)
        hint = f"{context.command_path} --help" if context else "blixard --help"
        _print_error(
            error.format_message().replace("Value error, ", "", 1), hint
        )  # strip pydantic's prefix
        return error.exit_code
    except typer.Abort:
        _print_error("aborted", "")
        return failures.FAILED
    return code if isinstance(code, int) else failures.OK


def _print_error(message: str, hint: str) -> None:
    sys.stderr.write(f"blixard: error: {message}\n")
    if hint:
        sys.stderr.write(f"hint: {hint}\n")
