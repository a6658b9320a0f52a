"""A libvirtd of its own, in namespaces, to be stopped, hung and restarted at will."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.programs.daemon import scratch_directory
from tests.system.faults.environment import Unable, require, until

_SCRIPT = Path(__file__).with_name("libvirt-host")
_NAMESPACES = ("--mount", "--pid", "--net", "--ipc", "--uts")


class LibvirtHost:
    """Namespaces with directories below `root`; libvirtd comes and goes, guests stay."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._launcher = subprocess.Popen(
            ["unshare", *_NAMESPACES, "--fork", "--kill-child", _SCRIPT, root],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert self._launcher.stdout is not None
        if self._launcher.stdout.readline().strip() != "ready":
            _, why = self._launcher.communicate()
            raise Unable(f"no namespaces here: {why.strip()}")
        children = Path(f"/proc/{self._launcher.pid}/task/{self._launcher.pid}/children")
        self._init = int(children.read_text().split()[0])

    @property
    def uri(self) -> str:
        """Where libvirtd listens, seen from outside."""
        return f"qemu+unix:///system?socket={self.root}/run/libvirt/libvirt-sock"

    def start(self) -> None:
        """Start libvirtd and wait until it answers."""
        self.inside("libvirtd", "--daemon")
        until(self._answers, lambda: "libvirtd does not answer")

    def add_hook(self, program: Path) -> None:
        """Install a hook for guests, and have the libvirtd that runs find it."""
        hooks = self.root / "etc" / "hooks" / "qemu.d"
        hooks.mkdir(parents=True, exist_ok=True)
        shutil.copy(program, hooks)
        self.signal(signal.SIGHUP)

    def signal(self, number: signal.Signals) -> None:
        """Send libvirtd a signal."""
        self.inside("kill", f"-{number.value}", str(self._pid()))

    def kill(self) -> None:
        """End libvirtd as kill -9 does; its guests go on."""
        self.signal(signal.SIGKILL)

    def stop(self) -> None:
        """End libvirtd; its guests go on."""
        pid = self._pid()
        self.signal(signal.SIGTERM)
        alive = ("kill", "-0", str(pid))
        until(lambda: self._run(*alive).returncode != 0, lambda: "libvirtd does not end")

    def close(self) -> None:
        """End everything in the namespaces."""
        os.kill(self._init, signal.SIGKILL)
        self._launcher.communicate()

    def _pid(self) -> int:
        return int((self.root / "run" / "libvirtd.pid").read_text())

    def _answers(self) -> bool:
        command = ["virsh", "-c", self.uri, "list"]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def inside(self, *words: str) -> None:
        """Run a command in the namespaces. :raises Harm: where it fails."""
        done = self._run(*words)
        require(done.returncode == 0, f"{' '.join(words)}: {done.stderr}")

    def entering(self, *words: str) -> list[str]:
        """The command line that runs a command in the namespaces."""
        # Its root as well: where this is a chroot, the mount namespace begins above it.
        enter = ["nsenter", "--target", str(self._init), "--root", "--wd", *_NAMESPACES]
        return [*enter, "--", *words]

    def _run(self, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.entering(*words), capture_output=True, text=True, check=False)


@contextmanager
def libvirt_host() -> Iterator[LibvirtHost]:
    """A host with libvirtd running. :raises Unable: where it cannot be made."""
    for program in ("libvirtd", "unshare", "nsenter", "virsh", "qemu-system-x86_64"):
        if shutil.which(program) is None:
            raise Unable(f"{program} is not installed")
    if os.geteuid() != 0:
        raise Unable("namespaces need root")
    with scratch_directory() as root:
        host = LibvirtHost(root)
        try:
            host.start()
            yield host
        finally:
            host.close()
