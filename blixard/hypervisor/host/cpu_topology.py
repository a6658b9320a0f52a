"""Reads the host's NUMA nodes and cores. Source: the kernel's cputopology.rst."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

from blixard.model.cpu import Core, NumaNode, Topology


def read_topology(system: Path = Path("/sys/devices/system")) -> Topology:
    """Return the NUMA nodes that have online CPUs. A kernel without NUMA has one node."""
    cores: defaultdict[int, set[Core]] = defaultdict(set)
    for cpu in parse_cpu_list((system / "cpu/online").read_text()):
        directory = system / f"cpu/cpu{cpu}"
        numbers = (int(link.name.removeprefix("node")) for link in directory.glob("node[0-9]*"))
        siblings = (directory / "topology/thread_siblings_list").read_text()
        cores[next(numbers, 0)].add(parse_cpu_list(siblings))
    return tuple(
        NumaNode(number=number, cores=tuple(sorted(found)), memory_mib=_memory_mib(system, number))
        for number, found in sorted(cores.items())
    )


def _memory_mib(system: Path, number: int) -> int:
    try:
        words = (system / f"node/node{number}/meminfo").read_text().split()
    except FileNotFoundError:
        return 0
    return int(words[words.index("MemTotal:") + 1]) // 1024


def parse_cpu_list(text: str) -> tuple[int, ...]:
    """Parse a list such as ``0-2,8``, as the kernel and libvirt write it."""
    ranges = (part.split("-") for part in text.strip().split(",") if part)
    return tuple(cpu for ends in ranges for cpu in range(int(ends[0]), int(ends[-1]) + 1))


def format_cpu_list(cpus: Iterable[int]) -> str:
    """Return a list that `parse_cpu_list` and libvirt accept."""
    return ",".join(map(str, cpus))
