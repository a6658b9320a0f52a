"""The host of scripts/real-host, for tests that need a real kernel, KVM, AppArmor or a reboot."""

from __future__ import annotations

import subprocess

from blixard.client import Client
from tests.support.daemon import ROOT

TIMEOUT_SECONDS = 3600
"""The host's CPU is emulated, and this machine may be busy."""


class RealHost:
    """Runs scripts/real-host."""

    def __call__(self, *words: str) -> str:
        """Standard output; a failure raises with what the script printed."""
        done = subprocess.run(
            [ROOT / "scripts" / "real-host", *words],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_SECONDS,
        )
        assert done.returncode == 0, f"real-host {' '.join(words)}: {done.stdout}{done.stderr}"
        return done.stdout

    def run(self, command: str) -> str:
        """What a shell command prints on the host."""
        return self("ssh", command).strip()

    def client(self) -> Client:
        """A client on this machine: the command line tool takes long to start on the host."""
        return Client(f"unix://{ROOT}/.cache/real-host/api.sock", timeout=TIMEOUT_SECONDS)
