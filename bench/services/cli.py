"""CLI: processor time of ``blixard --help`` and ``blixard vm list``, beside ``virsh list``.

Each figure is the user and system time of one new process. The commands take turns, so that a
change in the host's load affects all of them. Bytecode is cached, as in an installed package.

``blixard vm list`` lists the VMs of a daemon with the fake backend, over its Unix socket.
``virsh list`` asks the host's libvirtd through a read-only connection. The time that either daemon
spends is not counted.
"""

from __future__ import annotations

import os
import resource
import statistics
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.vm import VmSpec
from tests.support.programs.daemon import ROOT, DaemonFailed, DaemonProcess, scratch_directory

CPU_SECONDS_MAX = 0.5
VMS = 10
_BLIXARD = (sys.executable, "-m", "blixard.cli")
_VIRSH_LIST = ("virsh", "--readonly", "--connect", "qemu:///system", "list", "--all")


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs = 3 if quick else 21
    commands = {
        "bare_python": (sys.executable, "-c", "pass"),
        "help": (*_BLIXARD, "--help"),
        "vm_list": (*_BLIXARD, "vm", "list"),
    }
    virsh_version = _virsh_version()
    if not virsh_version.startswith("missing"):
        commands["virsh_list"] = _VIRSH_LIST
    try:
        with scratch_directory() as root:
            daemon = DaemonProcess(root, name="bench", settings={"vm.backend": "fake"})
            try:
                daemon.start()
                _create_vms(daemon.endpoint, root)
                seconds = _measure(commands, _environment(daemon.endpoint, root), runs, progress)
            finally:
                daemon.close()
    except (BlixardError, DaemonFailed, subprocess.CalledProcessError) as error:
        raise CannotMeasure(str(error)) from error
    medians = {name: statistics.median(samples) for name, samples in seconds.items()}
    return Report(
        name="cli",
        runs=runs,
        versions={"virsh": virsh_version},
        results={
            "vms": VMS,
            **{f"{name}_cpu_seconds_median": median for name, median in medians.items()},
            **{f"{name}_cpu_seconds_all": samples for name, samples in seconds.items()},
        },
        targets=tuple(
            Target(
                what=f"blixard {words}, processor seconds",
                value=medians[name],
                op="<=",
                target=CPU_SECONDS_MAX,
            )
            for name, words in (("help", "--help"), ("vm_list", "vm list"))
        ),
    )


def _virsh_version() -> str:
    """Return virsh's version, or the reason why ``virsh list`` cannot be measured."""
    try:
        subprocess.run(_VIRSH_LIST, check=True, capture_output=True)
        return subprocess.check_output(["virsh", "--version"], text=True).strip()
    except (OSError, subprocess.CalledProcessError) as error:
        return f"missing: {error}"


def _create_vms(endpoint: str, root: Path) -> None:
    disk = root / "disk.raw"
    disk.write_bytes(bytes(2**20))
    with Client(endpoint) as client:
        client.upload_image(disk, "disk", "1")
        for number in range(VMS):
            client.create_vm(VmSpec(name=f"vm-{number}", image="disk:1"))


def _environment(endpoint: str, root: Path) -> dict[str, str]:
    """Return an environment that caches bytecode, but not in the source tree."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name != "PYTHONDONTWRITEBYTECODE" and not name.startswith("BLIXARD_")
    }
    return inherited | {"BLIXARD_ENDPOINT": endpoint, "PYTHONPYCACHEPREFIX": str(root / "bytecode")}


def _measure(
    commands: Mapping[str, Sequence[str]],
    environment: Mapping[str, str],
    runs: int,
    progress: Progress,
) -> dict[str, list[float]]:
    for command in commands.values():
        _cpu_seconds(command, environment)  # fills the bytecode cache
    seconds: dict[str, list[float]] = {name: [] for name in commands}
    for number in range(runs):
        for name, command in commands.items():
            seconds[name].append(_cpu_seconds(command, environment))
        figures = ", ".join(f"{name} {samples[-1]:.3f} s" for name, samples in seconds.items())
        progress(f"round {number}: {figures}")
    return seconds


def _cpu_seconds(command: Sequence[str], environment: Mapping[str, str]) -> float:
    # RUSAGE_CHILDREN counts only children that have exited, so it excludes the running daemon.
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, cwd=ROOT, env=environment, check=True, stdout=subprocess.DEVNULL)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
