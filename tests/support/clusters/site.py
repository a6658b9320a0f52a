"""A site of daemons with the fake backend, which a test backs up, loses and restores."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from blixard.client import Client
from blixard.hypervisor.fake import content
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import free_address, start_as_voter
from tests.support.programs.command import run_command
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.vm.backups import BLOCK, seeded_bytes


def run_cli(daemon: DaemonProcess, line: str, *, fails: bool = False) -> str:
    """Run a command, and return all its output."""
    if isinstance(daemon, DaemonProcess):
        result = run_command(*line.split(), BLIXARD_ENDPOINT=daemon.endpoint)
    else:  # a simulated daemon
        result = daemon.run_command(*line.split())
    assert bool(result.returncode) == fails, (line, result.stdout, result.stderr)
    return result.stdout + result.stderr


def tree_state(directory: Path) -> dict[Path, tuple[int, int]]:
    """Return the size and modification time of everything in a directory."""
    stats = {path: path.lstat() for path in (directory, *directory.rglob("*"))}
    return {path: (stat.st_size, stat.st_mtime_ns) for path, stat in stats.items()}


class Site:
    """Creates daemons that have the store ``nas``. Files outside the hosts are in `directory`."""

    def __init__(self, daemons: Daemons, directory: Path) -> None:
        self._daemons, self.directory = daemons, directory
        self.settings = {"backup.stores": f"nas={directory}/nas"}

    def host(self, name: str, joins: DaemonProcess | None = None) -> DaemonProcess:
        """Start a newly installed host."""
        settings = self.settings | {"cluster.bind_address": free_address()}
        daemon = self._daemons(name=name, settings=settings)
        if joins is None:
            daemon.start()
        else:
            start_as_voter(joins, daemon)
        return daemon

    def save(self, daemon: DaemonProcess) -> None:
        """Save the cluster's state and keys."""
        run_cli(daemon, f"cluster backup {self.directory}/state")
        shutil.copytree(daemon.data_dir / "pki", self.directory / "pki")

    def run_restore(self, daemon: DaemonProcess, *options: str) -> subprocess.CompletedProcess[str]:
        """Run ``blixardd --restore`` with the saved state and keys."""
        saved = ["--restore", f"{self.directory}/state", "--keys", f"{self.directory}/pki"]
        return self._run_blixardd(daemon, *saved, "--yes", *options)

    def _run_blixardd(
        self, daemon: DaemonProcess, *options: str
    ) -> subprocess.CompletedProcess[str]:
        command = [*daemon.command(), *options]
        return subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)

    def restored_host(self, name: str, *options: str) -> DaemonProcess:
        """Start a new host with the saved state."""
        daemon = self.host(name)
        assert daemon.stop() == 0
        result = self.run_restore(daemon, *options)
        assert result.returncode == 0, result.stderr
        daemon.start()
        return daemon

    def disk(self, daemon: DaemonProcess, resource: str) -> Path:
        """Return the file of ``vm/NAME`` or ``volume/NAME``, on this host or else in a pool."""
        kind, name = resource.split("/")
        with Client(daemon.endpoint) as client:
            uuid = client.vm(name).uuid if kind == "vm" else client.volume(name).uuid
        pattern = f"vms/{uuid}/root.qcow2" if kind == "vm" else f"volumes/{uuid}*"
        roots = (daemon.data_dir, self.directory)
        paths = (path for root in roots for path in root.rglob(pattern))
        return next(path for path in paths if path.suffix != ".age")

    def write(self, daemon: DaemonProcess, resource: str, seed: str) -> object:
        """Write to a disk as a guest would, and return the disk's content."""
        content.write(self.disk(daemon, resource), BLOCK, seeded_bytes(seed))
        return self.read(daemon, resource)

    def read(self, daemon: DaemonProcess, resource: str) -> object:
        """Return the content of a disk."""
        return content.DiskContent(self.disk(daemon, resource)).blocks()
