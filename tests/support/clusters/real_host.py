"""The host of scripts/real-host, for tests that need a real kernel, KVM, AppArmor or a reboot."""

from __future__ import annotations

import os
import subprocess

from blixard.client import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT

STATE = ROOT / ".cache" / "real-host"
TIMEOUT_SECONDS = 3600
"""The host's CPU is emulated, and this machine may be busy."""


class RealHost:
    """Runs scripts/real-host.

    :param number: 1 or 2 for a host of a cluster, which has a `name` and an `address`.
    """

    def __init__(self, number: int = 0) -> None:
        self._number = str(number or "")
        self.name = f"host{number}"
        self.address = f"10.0.3.{number}"

    def __call__(self, *arguments: str) -> str:
        """Run the script and return its standard output. A failure raises with the output."""
        done = subprocess.run(
            [ROOT / "scripts" / "real-host", *arguments],
            env=os.environ | {"REAL_HOST_NUMBER": self._number},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_SECONDS,
        )
        assert done.returncode == 0, f"real-host {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return done.stdout

    def run(self, command: str) -> str:
        """Run a shell command on the host and return its output."""
        return self("ssh", command).strip()

    def client(self) -> Client:
        """Return a local API client, because the CLI is slow to start on the emulated host."""
        return Client(f"unix://{STATE}{self._number}/api.sock", timeout=TIMEOUT_SECONDS)


def denials(host: RealHost) -> list[str]:
    """Return AppArmor's denials from all boots of the host."""
    lines = host.run("journalctl --quiet --output cat _TRANSPORT=kernel _TRANSPORT=audit")
    assert 'apparmor="STATUS"' in lines, "AppArmor's messages do not reach the journal"
    return [line for line in lines.splitlines() if 'apparmor="DENIED"' in line]


def await_guest(client: Client, name: str) -> None:
    conditions = (WaitCondition.RUNNING, WaitCondition.AGENT, WaitCondition.ADDRESS)
    client.wait_vm(name, conditions, timeout_seconds=900)


def in_guest(client: Client, name: str, command: str) -> str:
    replies = list(client.exec_vm(name, ("sh", "-c", command)))
    assert replies[-1].exit_code == 0, replies
    return b"".join(reply.stdout for reply in replies).decode().strip()
