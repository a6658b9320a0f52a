"""What is done to a part, and how it is made good."""

from __future__ import annotations

from collections.abc import Callable

from tests.system.lab.moves.breakpoints import DAEMON, LIBVIRTD
from tests.system.lab.moves.cluster import WITNESS, Stand
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.matrix import Cell, Harm, Part

CARRIER = "blixard.dataplane.tunnel"
QEMU = "qemu-system"
_PROCESSES = {
    Part.SOURCE_LIBVIRTD: LIBVIRTD,
    Part.TARGET_LIBVIRTD: LIBVIRTD,
    Part.SOURCE_QEMU: QEMU,
    Part.TARGET_QEMU: QEMU,
    Part.CONNECTION: CARRIER,
}
"""The others are daemons."""


def strike(stand: Stand, cell: Cell, source: Host, target: Host) -> Callable[[], object]:
    """Do it; the answer makes it good. What was killed on a host, that host starts again."""
    part, harm, _ = cell
    at_target = {Part.TARGET_DAEMON, Part.TARGET_LIBVIRTD, Part.TARGET_QEMU, Part.TARGET_HOST}
    host = target if part in at_target else source
    if part is Part.LEADER:
        host = stand.hosts[WITNESS]
    if part in {Part.SOURCE_HOST, Part.TARGET_HOST}:
        return _strike_host(stand, harm, host.name)
    process = _PROCESSES.get(part, DAEMON)
    if harm is Harm.FREEZE:
        host.halt(process)
        return lambda: host.go_on(process)
    if harm is Harm.KILL:
        host.kill(process)
        return lambda: None
    if part is Part.CONNECTION:
        stand.lab("cut", source.name, target.name)
        return lambda: stand.lab("heal")
    stand.cuts.lose_words(host)
    return stand.cuts.heal


def _strike_host(stand: Stand, harm: Harm, name: str) -> Callable[[], object]:
    does, undoes = {
        Harm.KILL: (("kill", name), ("start", name)),
        Harm.LOSE: (("kill", name), ("start", name)),
        Harm.FREEZE: (("freeze", name), ("thaw", name)),
        Harm.CUT: (("cut", name), ("heal",)),
    }[harm]
    stand.lab(*does)
    return lambda: stand.lab(*undoes)
