"""The ``sampling`` case of the ``ui`` benchmark: the CPU cost of sampling 50 real guests.

The daemon runs the same guests with its sampling timer on and off, in turn. The cost is the
difference in the CPU time of the daemon and of libvirtd. Each measurement lasts a whole number of
the daemon's periodic checks, so that these cancel out. The guests are paused, which changes nothing
for the sampler, and keeps their timers from competing for the CPU.
"""

from __future__ import annotations

import os
import statistics
import time
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from bench.common.plain_libvirt import PlainLibvirt
from bench.common.processes import thread_seconds
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client import Client
from blixard.hypervisor.libvirt.host.accelerator import BOOT_DISK
from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementRules
from blixard.model.requests import USAGE_SAMPLE_SECONDS
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

CORE_PERCENT_MAX = 1.0
MEMORY_MIB = 32
SETTLE_SECONDS = USAGE_SAMPLE_SECONDS + 2

# As under the systemd unit, the daemon lacks CAP_SYS_PTRACE (bit 19), which makes sampling slower.
_AS_IN_THE_UNIT = """
import ctypes
header, sets = (ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)()
ctypes.CDLL(None).capget(header, sets)
sets[0] &= ~(1 << 19)
ctypes.CDLL(None).capset(header, sets)
"""
_WITHOUT_SAMPLING = """
from blixard.usage.recorder import UsageRecorder
async def sample(recorder):
    pass
UsageRecorder.sample = sample
"""


class Load(NamedTuple):
    """CPU usage, in percent of one core."""

    daemon: float
    libvirtd: float


def run(*, quick: bool, progress: Progress) -> Report:
    """Measure the case. The names of the results begin with ``sampling_``."""
    guests, rounds, seconds = (4, 1, USAGE_SAMPLE_SECONDS) if quick else (50, 2, 60)
    prefix = f"bench-{os.getpid()}-"
    with scratch_directory() as root:
        (base := root / "base.raw").write_bytes(BOOT_DISK)
        settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        with (
            # Closing this connection removes every domain with the prefix.
            closing(PlainLibvirt(root / "plain", base, prefix, memory_mib=MEMORY_MIB)) as libvirt,
            closing(DaemonProcess(root, name="bench", settings=settings)) as daemon,
        ):
            try:
                daemon.start()
                _start_guests(daemon, base, [f"{prefix}{index}" for index in range(guests)])
                progress(f"sampling: {guests} guests are paused")
                on, off = [], []
                for number in range(rounds):
                    on.append(_measure(daemon, seconds, sampled_guests=guests))
                    off.append(_measure(daemon, seconds, sampled_guests=0))
                    progress(f"sampling, round {number}: on {on[-1]}, off {off[-1]}")
            except (BlixardError, DaemonFailed) as error:
                raise CannotMeasure(str(error)) from error
            versions = libvirt.versions
    with_sampling, without_sampling = _mean(on), _mean(off)
    # libvirtd has other clients too. Their noise must not offset the daemon's share.
    cost = sum(max(a - b, 0.0) for a, b in zip(with_sampling, without_sampling, strict=True))
    return Report(
        name="ui",
        runs=rounds,
        versions=versions,
        results={
            "sampling_guests": guests,
            "sampling_on_core_percent": with_sampling._asdict(),
            "sampling_off_core_percent": without_sampling._asdict(),
        },
        targets=(
            Target(
                what=f"sampling {guests} guests: percent of a core, with libvirtd's share",
                value=cost,
                op="<=",
                target=CORE_PERCENT_MAX,
            ),
        ),
    )


def _start_guests(daemon: DaemonProcess, base: Path, names: list[str]) -> None:
    # The only warnings are about the exceeded capacity, which paused guests do not use.
    with Client(daemon.endpoint, on_warning=lambda warning: None) as client:
        client.set_placement_rules(PlacementRules(enforced=False), ["enforced"])
        client.upload_image(base, "halt", "1")
        for name in names:
            spec = VmSpec(name=name, image="halt:1", memory_mib=MEMORY_MIB)
            client.create_vm(spec, power=Power.RUNNING)
            client.wait_vm(name, [WaitCondition.RUNNING])
            client.pause_vm(name)
            client.wait_vm(name, [WaitCondition.PAUSED])


def _measure(daemon: DaemonProcess, seconds: int, *, sampled_guests: int) -> Load:
    """Restart the daemon, without sampling if `sampled_guests` is 0, and measure the idle load."""
    daemon.stop()
    daemon.prelude = _AS_IN_THE_UNIT + ("" if sampled_guests else _WITHOUT_SAMPLING)
    daemon.start()
    time.sleep(SETTLE_SECONDS)
    pids = daemon.pid, _libvirtd_pid()
    before = [thread_seconds(pid) for pid in pids]
    time.sleep(seconds)
    after = [thread_seconds(pid) for pid in pids]
    with Client(daemon.endpoint) as client:
        if (listed := client.list_usage().total_vms) != sampled_guests:
            raise CannotMeasure(f"{listed} guests were sampled, not {sampled_guests}")
    return Load(*(100 * (end - start) / seconds for start, end in zip(before, after, strict=True)))


def _libvirtd_pid() -> int:
    for name in ("libvirtd", "virtqemud"):
        if (path := Path(f"/run/{name}.pid")).exists():
            return int(path.read_text())
    raise CannotMeasure("neither libvirtd nor virtqemud has a pid file in /run")


def _mean(loads: list[Load]) -> Load:
    return Load(*map(statistics.fmean, zip(*loads, strict=True)))
