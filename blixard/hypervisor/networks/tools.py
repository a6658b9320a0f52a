"""Runs the tools of iproute2 and nftables. Every function blocks."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Sequence
from typing import Any

from blixard.model.errors import BlixardError, Code

TIMEOUT_SECONDS = 30.0
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"


def find_program(tool: str) -> str:
    """Return the path of a tool, or raise FAILED_PRECONDITION."""
    program = shutil.which(tool, path=_PATH)
    if program is None:
        package = "nftables" if tool == "nft" else "iproute2"
        message = f"the program {tool} is missing: apt-get install {package}"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return program


def run(tool: str, *arguments: str, stdin: str = "", check: bool = True) -> str:
    """Run a tool and return its output. Without `check`, a tool that fails returns ''.

    :raises BlixardError: FAILED_PRECONDITION if the tool is missing or fails.
    """
    program = find_program(tool)
    try:
        result = subprocess.run(
            (program, *arguments),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BlixardError(Code.UNAVAILABLE, f"could not run {tool}: {error}") from error
    if result.returncode and check:
        command = " ".join((tool, *arguments[:10]))
        message = f"'{command}' failed: {' '.join(result.stderr.split())}"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return "" if result.returncode else result.stdout


def run_batch(tool: str, commands: Sequence[str]) -> None:
    """Run several commands of `ip` or `bridge` in one process."""
    if commands:
        run(tool, "-batch", "-", stdin="".join(f"{command}\n" for command in commands))


def query(tool: str, *arguments: str) -> list[dict[str, Any]]:
    """Return the objects that a ``show`` command lists; empty if the device does not exist."""
    listed = json.loads(run(tool, "-json", "-details", *arguments, check=False) or "[]")
    return [item for item in listed if item]
