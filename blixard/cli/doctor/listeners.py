"""Finds the processes that listen on TCP ports, from /proc (proc(5))."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard.cli.doctor.facts import Port

_LISTEN = "0A"
_BLIXARD_PROGRAMS = (
    "blixardd",
    "blixard.daemon",
    "blixard.images.mover",
    "blixard.dataplane.tunnel",
)


class _Process(NamedTuple):
    pid: int
    name: str
    is_blixard: bool


def ports(configured: Mapping[str, int], *, proc: Path = Path("/proc")) -> tuple[Port, ...]:
    """Return the state of each configured port.

    `configured` maps a setting's name to its port. Port 0, which means any free port, is skipped.
    """
    tables = [proc / "net" / name for name in ("tcp", "tcp6")]
    listening = listening_inodes([table.read_text() for table in tables if table.exists()])
    inodes = {number: listening.get(number, set()) for number in configured.values()}
    owners = _owners(set().union(*inodes.values()), proc) if any(inodes.values()) else {}
    return tuple(
        _port_facts(setting, number, inodes[number], owners)
        for setting, number in configured.items()
        if number
    )


def _port_facts(
    setting: str, number: int, inodes: set[str], owners: Mapping[str, _Process]
) -> Port:
    processes = sorted({owners[inode] for inode in inodes if inode in owners})
    return Port(
        setting=setting,
        number=number,
        listening=bool(inodes),
        process=f"{processes[0].name} (pid {processes[0].pid})" if processes else "",
        is_blixard=any(process.is_blixard for process in processes),
    )


def listening_inodes(tables: Iterable[str]) -> dict[int, set[str]]:
    """Return the inodes of the listening sockets, keyed by port.

    :param tables: the texts of /proc/net/tcp and /proc/net/tcp6.
    """
    inodes: dict[int, set[str]] = {}
    for table in tables:
        for line in table.splitlines()[1:]:
            fields = line.split()
            if fields[3] == _LISTEN:
                port = int(fields[1].rpartition(":")[2], 16)
                inodes.setdefault(port, set()).add(fields[9])
    return inodes


def _owners(inodes: set[str], proc: Path) -> dict[str, _Process]:
    """Map socket inodes to processes, for the processes whose descriptors are readable."""
    owners: dict[str, _Process] = {}
    for process in (entry for entry in proc.iterdir() if entry.name.isdigit()):
        if held := inodes & _socket_inodes(process / "fd"):
            owners |= dict.fromkeys(held, _describe_process(process))
    return owners


def _socket_inodes(descriptors: Path) -> set[str]:
    inodes = set()
    with suppress(OSError):  # the process exited, or belongs to another user
        for descriptor in descriptors.iterdir():
            with suppress(OSError):  # the descriptor was closed after the directory was listed
                inodes.add(str(descriptor.readlink()).removeprefix("socket:[").removesuffix("]"))
    return inodes


def _describe_process(directory: Path) -> _Process:
    """Describe a process by its short name only, because its arguments may contain secrets."""
    name, command = "a process that ended", ""
    with suppress(OSError):
        name = (directory / "comm").read_text(errors="replace").strip()
        command = (directory / "cmdline").read_text(errors="replace")
    ours = any(word in command for word in _BLIXARD_PROGRAMS)
    return _Process(int(directory.name), name, ours)
