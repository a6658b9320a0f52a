"""A private libvirtd in its own namespaces, which tests can stop, hang and restart."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import wait_until
from tests.system.faults.environment import Unable, require

_SCRIPT = Path(__file__).with_name("libvirt-host")
_NAMESPACES = ("--mount", "--pid", "--net", "--ipc", "--uts")


class LibvirtHost:
    """Namespaces with directories below `root`. Guests survive a restart of libvirtd."""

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
            _, stderr = self._launcher.communicate()
            raise Unable(f"cannot create namespaces: {stderr.strip()}")
        children = Path(f"/proc/{self._launcher.pid}/task/{self._launcher.pid}/children")
        self._init = int(children.read_text().split()[0])

    @property
    def uri(self) -> str:
        """The URI of libvirtd, for use outside the namespaces."""
        return f"qemu+unix:///system?socket={self.root}/run/libvirt/libvirt-sock"

    def start(self) -> None:
        """Start libvirtd and wait until it responds."""
        self.inside("libvirtd", "--daemon")
        wait_until(self._is_responding, lambda: "libvirtd does not respond")

    def add_hook(self, program: Path) -> None:
        """Install a QEMU hook, and make the running libvirtd load it."""
        hooks = self.root / "etc" / "hooks" / "qemu.d"
        hooks.mkdir(parents=True, exist_ok=True)
        shutil.copy(program, hooks)
        self.signal(signal.SIGHUP)

    def signal(self, number: signal.Signals) -> None:
        """Send libvirtd a signal."""
        self.inside("kill", f"-{number.value}", str(self._pid()))

    def kill(self) -> None:
        """Kill libvirtd with SIGKILL. Its guests keep running."""
        self.signal(signal.SIGKILL)

    def stop(self) -> None:
        """Stop libvirtd. Its guests keep running."""
        pid = self._pid()
        self.signal(signal.SIGTERM)
        alive = ("kill", "-0", str(pid))
        wait_until(lambda: self._run(*alive).returncode != 0, lambda: "libvirtd did not exit")

    def close(self) -> None:
        """Kill all processes in the namespaces."""
        os.kill(self._init, signal.SIGKILL)
        self._launcher.communicate()

    def _pid(self) -> int:
        return int((self.root / "run" / "libvirtd.pid").read_text())

    def _is_responding(self) -> bool:
        command = ["virsh", "-c", self.uri, "list"]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def inside(self, *args: str) -> None:
        """Run a command in the namespaces. Raises CheckFailed if it fails."""
        result = self._run(*args)
        require(result.returncode == 0, f"{' '.join(args)}: {result.stderr}")

    def entering(self, *args: str) -> list[str]:
        """Return the command line that runs a command in the namespaces."""
        # Enter the root too: if this process is in a chroot, the mount namespace's root is above
        # it.
        enter = ["nsenter", "--target", str(self._init), "--root", "--wd", *_NAMESPACES]
        return [*enter, "--", *args]

    def _run(self, *args: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.entering(*args), capture_output=True, text=True, check=False)


@contextmanager
def libvirt_host() -> Iterator[LibvirtHost]:
    """Start a private libvirtd. Raises Unable if this host cannot run one."""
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
