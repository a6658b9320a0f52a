"""Memory and processor time of a process and its descendants, from /proc (proc(5))."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

KIB_A_MIB = 1024


@dataclass(frozen=True)
class Usage:
    """What a process tree uses. `pss_mib` shares each page among the processes that map it."""

    processes: int
    rss_mib: float
    pss_mib: float
    cpu_seconds: float


def usage(pid: int) -> Usage:
    """The usage of a process and all its descendants. :raises OSError: where it is gone."""
    pids = tree(pid)
    rollups = [_rollup(one) for one in pids]
    return Usage(
        processes=len(pids),
        rss_mib=sum(one["Rss"] for one in rollups) / KIB_A_MIB,
        pss_mib=sum(one["Pss"] for one in rollups) / KIB_A_MIB,
        cpu_seconds=sum(_cpu_seconds(one) for one in pids),
    )


def tree(pid: int) -> list[int]:
    """A process and its descendants, parents first."""
    found = [pid]
    for parent in found:  # grows as it goes
        for children in Path(f"/proc/{parent}/task").glob("*/children"):
            found += map(int, children.read_text().split())
    return found


def _rollup(pid: int) -> dict[str, int]:
    """The fields of smaps_rollup, in KiB."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
    return {line.split(":")[0]: int(line.split()[1]) for line in lines}


def _cpu_seconds(pid: int) -> float:
    # The second field, the name, may itself hold spaces and parentheses.
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def thread_seconds(pid: int) -> float:
    """The processor time of a process's living threads, finer than the ticks of `usage`."""
    files = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


def peak_rss_mib(pid: int) -> float:
    """The greatest resident set of one process since it began, or since `forget_peak`, in MiB."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    (peak,) = (line for line in lines if line.startswith("VmHWM:"))
    return int(peak.split()[1]) / KIB_A_MIB


def forget_peak(pid: int) -> None:
    """Set the peak of a process back to what is resident now."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
