"""A guest with a fixed amount of CPU work beside guests that spin, and a guest with a CPU limit.

Each case runs with Blixard's settings, and with the same settings made by hand through ``virsh``.
The guests are boot sectors, so no operating system is measured.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from bench.common.processes import own_cpu_seconds
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client import Client
from blixard.hypervisor.host.cpu_topology import format_cpu_list, read_topology
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory
from tests.support.waiting import wait_until

NEIGHBOURS, LIMIT = 4, 0.5
WAIT_SECONDS = 300.0

_CODE = bytes.fromhex(
    "66b900000002"  # start: mov ecx, 1 << 25
    "6649"  # again: dec ecx
    "75fc"  # jnz again
    "baf803"  # mov dx, 0x3f8 (the serial port)
    "b023"  # mov al, '#'
    "ee"  # out dx, al
    "ebee"  # jmp start
)
_DISK = (_CODE.ljust(510, b"\0") + b"\x55\xaa").ljust(1 << 20, b"\0")
"""Spins for ever, and writes one character to the console after each unit of work."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    cores = [core for numa in read_topology() for core in numa.cores]
    if len(cores) < 2:
        raise CannotMeasure("a dedicated CPU needs a host with two cores")
    runs, units, seconds = (1, 3, 2) if quick else (5, 20, 10)
    with _guests() as guests:

        def median(case: str, measure: Callable[[], float]) -> float:
            value = statistics.median(measure() for _ in range(runs))
            progress(f"{case}: {value:.3f}")
            return value

        work, use = partial(guests.work_seconds, units), partial(guests.used_cpus, seconds)
        results = {"alone_seconds": median("alone", work)}
        guests.update(cpu_limit=LIMIT)
        results["limited_cpus"] = median("limited", use)
        guests.update(cpu_limit=0.0)
        _virsh("schedinfo", guests.worker, "--live", f"global_quota={LIMIT * 100_000:.0f}")
        results["limited_by_hand_cpus"] = median("limited by hand", use)
        _virsh("schedinfo", guests.worker, "--live", "global_quota=-1")

        neighbours = [guests.start(f"spin{number}") for number in range(NEIGHBOURS)]
        results["crowded_seconds"] = median("crowded", work)
        guests.update(dedicated_cpus=True)
        everyone = (guests.worker, *neighbours)
        wait_until(lambda: all(map(_is_pinned, everyone)), "the pins are set", WAIT_SECONDS)
        results["dedicated_seconds"] = median("dedicated", work)
        guests.update(dedicated_cpus=False)
        guests.daemon.stop()  # It would replace the pins.
        shared = format_cpu_list(cpu for core in cores[:-1] for cpu in core)
        for name in everyone:
            own = format_cpu_list(cores[-1]) if name == guests.worker else shared
            _virsh("vcpupin", name, "0", own, "--live")
            _virsh("emulatorpin", name, shared, "--live")
        results["dedicated_by_hand_seconds"] = median("dedicated by hand", work)
    limited = f"CPUs that a spinning guest uses with a limit of {LIMIT}"
    return Report(
        name="neighbours",
        runs=runs,
        results=results,
        targets=(
            Target(
                what=f"time with a dedicated CPU beside {NEIGHBOURS} guests, relative to alone",
                value=results["dedicated_seconds"] / results["alone_seconds"],
                op="<=",
                target=1.1,
            ),
            Target(
                what=f"{limited}, at least", value=results["limited_cpus"], op=">=", target=0.45
            ),
            Target(what=f"{limited}, at most", value=results["limited_cpus"], op="<=", target=0.55),
        ),
        versions={"libvirt": _virsh("--version").strip()},
    )


class _Guests:
    """The VMs of one daemon. `worker` is the name of the measured VM."""

    def __init__(self, daemon: DaemonProcess, client: Client, root: Path, stack: ExitStack) -> None:
        self.daemon, self._client, self._stack = daemon, client, stack
        (root / "spin.img").write_bytes(_DISK)
        client.upload_image(root / "spin.img", "spin", "1")
        self.worker = self.start("worker")
        self._log = VmFiles(next(root.glob(f"**/vms/{client.vm(self.worker).uuid}"))).console_log

    def start(self, role: str) -> str:
        name = f"bench-{os.getpid()}-{role}"
        self._stack.callback(_remove_domain, name)
        self._client.create_vm(VmSpec(name=name, image="spin", memory_mib=32), power=Power.RUNNING)
        self._client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)
        return name

    def update(self, *, cpu_limit: float = 0.0, dedicated_cpus: bool = False) -> None:
        spec = VmSpec(name=self.worker, cpu_limit=cpu_limit, dedicated_cpus=dedicated_cpus)
        self._client.update_vm(spec, update_mask=["cpu_limit", "dedicated_cpus"])
        wait_until(
            lambda: ("<global_quota>5" in _virsh("dumpxml", self.worker)) == bool(cpu_limit),
            "the limit is applied",
            WAIT_SECONDS,
        )

    def work_seconds(self, units: int) -> float:
        """Return the time for `units` of work, from the end of the current unit."""
        first = self._units() + 1
        times = []
        for count in (first, first + units):
            is_reached = partial(lambda count: self._units() >= count, count)
            wait_until(is_reached, "the guest has worked", WAIT_SECONDS, poll_seconds=0.01)
            times.append(time.perf_counter())
        return times[1] - times[0]

    def used_cpus(self, seconds: float) -> float:
        pid = int(Path(f"/run/libvirt/qemu/{self.worker}.pid").read_text())
        before, begun = own_cpu_seconds(pid), time.perf_counter()
        time.sleep(seconds)
        return (own_cpu_seconds(pid) - before) / (time.perf_counter() - begun)

    def _units(self) -> int:
        return self._log.read_bytes().count(b"#")


@contextmanager
def _guests() -> Iterator[_Guests]:
    with scratch_directory() as root, ExitStack() as domains, ExitStack() as stack:
        daemon = DaemonProcess(root, name="bench", settings={"vm.backend": "libvirt"})
        stack.callback(daemon.close)
        try:
            daemon.start()
            yield _Guests(daemon, stack.enter_context(Client(daemon.endpoint)), root, domains)
        except (DaemonFailed, BlixardError) as error:
            raise CannotMeasure(str(error)) from error


def _is_pinned(name: str) -> bool:
    return "<vcpupin" in _virsh("dumpxml", name)


def _remove_domain(name: str) -> None:
    for action in ("destroy", "undefine"):
        _virsh(action, name, check=False)


def _virsh(*arguments: str, check: bool = True) -> str:
    command = ("virsh", "--connect", "qemu:///system", *arguments)
    return subprocess.run(command, check=check, capture_output=True, text=True).stdout
