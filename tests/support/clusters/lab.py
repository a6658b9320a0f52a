"""Wraps a named lab of scripts/lab, for tests that need complete hosts."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.support.programs.daemon import ROOT

TIMEOUT_S = 1800  # the first lab on a machine also builds the hosts' file systems


class Lab:
    """Runs scripts/lab on one lab."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.directory = ROOT / ".lab" / name

    def __call__(self, *arguments: str) -> str:
        """Run the script and return its standard output. A failure raises with the output."""
        done = self.try_run(*arguments)
        assert done.returncode == 0, (
            f"scripts/lab {' '.join(arguments)}: {done.stdout}{done.stderr}"
        )
        return done.stdout

    def try_run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run the script and return the result, even if it failed."""
        return subprocess.run(
            [ROOT / "scripts" / "lab", "--name", self.name, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )

    def run_on(self, host: str, command: str) -> str:
        """Run a shell command on a host and return its output."""
        return self("ssh", host, command).strip()

    def mirror_guest_packages(self, host: str) -> None:
        """Add the packages from which blixard.core.verify builds its guest to a host's mirror."""
        boot = ("linux-image-cloud-amd64", "syslinux", "syslinux-common", "systemd-boot-efi")
        self("mirror", host, *boot, "busybox-static", "mtools", "qemu-guest-agent")

    def status(self) -> dict[str, str]:
        """Return each host's status line, with columns separated by one space."""
        lines = (" ".join(line.split()) for line in self("status").splitlines()[1:])
        return {line.split()[0]: line for line in lines if line.startswith("node")}

    def disk(self, host: str) -> Path:
        """Return the local path of the files that the host has written."""
        return self.directory / "hosts" / host / "disk"
