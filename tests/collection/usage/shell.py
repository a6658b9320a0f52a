"""Runs commands as a user would, in an environment that names no cluster and no AWX."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.collection.conftest import TIMEOUT_S


class Shell:
    """Commands run in `directory`, with `variables` in their environment."""

    def __init__(self, directory: Path, **variables: str) -> None:
        self.directory = directory
        self.environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.defpath}",
            "HOME": str(directory),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_NOCOLOR": "1",
            # An editable install puts the checkout, and so its collection, on sys.path.
            "ANSIBLE_COLLECTIONS_SCAN_SYS_PATH": "false",
            "BLIXARD_ENDPOINT": f"unix://{directory}/none.sock",
            **variables,
        }

    def run(
        self,
        *command: str | Path,
        fails: bool = False,
        timeout: float = TIMEOUT_S,
        **variables: str,
    ) -> str:
        """Run a command and return its output. The command must succeed, or fail if `fails`."""
        done = subprocess.run(
            command,
            cwd=self.directory,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
            check=False,
        )
        assert (done.returncode != 0) == fails, done.stdout[-4000:]
        return done.stdout
