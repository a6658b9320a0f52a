"""Memory and processor time of a process and its descendants, from /proc (proc(5))."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

KIB_PER_MIB = 1024


@dataclass(frozen=True)
class Usage:
    """The usage of a process tree. `pss_mib` divides each page among the processes that map it."""

    processes: int
    rss_mib: float
    pss_mib: float
    cpu_seconds: float


def usage(pid: int) -> Usage:
    """Return the usage of a process and all its descendants.

    :raises OSError: if the process has exited.
    """
    pids = tree(pid)
    rollups = [_rollup(member) for member in pids]
    return Usage(
        processes=len(pids),
        rss_mib=sum(rollup["Rss"] for rollup in rollups) / KIB_PER_MIB,
        pss_mib=sum(rollup["Pss"] for rollup in rollups) / KIB_PER_MIB,
        cpu_seconds=sum(own_cpu_seconds(member) for member in pids),
    )


def tree(pid: int) -> list[int]:
    """Return the PIDs of a process and its descendants, parents first."""
    found = [pid]
    for parent in found:  # the list grows during iteration
        for children in Path(f"/proc/{parent}/task").glob("*/children"):
            with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
                found += map(int, children.read_text().split())
    return found


def _rollup(pid: int) -> dict[str, int]:
    """Return the fields of smaps_rollup, in KiB."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
    return {line.split(":")[0]: int(line.split()[1]) for line in lines}


def own_cpu_seconds(pid: int) -> float:
    """Return the CPU seconds of a process without its descendants."""
    # The second field, the name, may itself hold spaces and parentheses.
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def total_cpu_seconds(root: int | None = None) -> float:
    """Return the CPU seconds of `root` or this process, with its running and ended children."""
    ticks = 0
    for pid in tree(root or os.getpid()):
        # The time of a process that has just ended is added to its parent's.
        with suppress(FileNotFoundError, ProcessLookupError):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def thread_seconds(pid: int) -> float:
    """Return the CPU seconds of a process's live threads, more precisely than `usage`."""
    files = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


def peak_rss_mib(pid: int) -> float:
    """Return a process's peak RSS in MiB, since it started or since `reset_peak_rss`."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    (peak,) = (line for line in lines if line.startswith("VmHWM:"))
    return int(peak.split()[1]) / KIB_PER_MIB


def total_peak_rss_mib(root: int) -> float:
    """Return the sum of the peak RSS of a process and of the programs that it runs.

    Between fork and exec, a child reports its parent's memory, which must not count twice.
    """
    commands = {pid: Path(f"/proc/{pid}/cmdline").read_bytes() for pid in tree(root)}
    programs = [pid for pid, command in commands.items() if command != commands[root]]
    return sum(map(peak_rss_mib, [root, *programs]))


def reset_peak_rss(pid: int) -> None:
    """Reset a process's peak RSS to its current RSS."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
