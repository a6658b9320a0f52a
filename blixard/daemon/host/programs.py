"""Checks that the host has the programs that the daemon runs."""

from __future__ import annotations

import shutil

from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import SANDBOX_TOOLS


def require_programs() -> None:
    """Raise BlixardError (FAILED_PRECONDITION) if qemu-img or its sandbox tools are missing."""
    needed = {"qemu-img": "qemu-utils"} | dict.fromkeys(SANDBOX_TOOLS, "util-linux")
    for program, package in needed.items():
        if shutil.which(program) is None:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"{program} is missing: install the package {package}"
            )
