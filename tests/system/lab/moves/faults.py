"""Injects a fault into a component, and undoes it."""

from __future__ import annotations

from collections.abc import Callable

from tests.system.lab.moves.breakpoints import DAEMON, LIBVIRTD
from tests.system.lab.moves.cluster import WITNESS, LabEnvironment
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.matrix import Cell, Component, Fault

TUNNEL = "blixard.dataplane.tunnel"
QEMU = "qemu-system"
_PROCESSES = {
    Component.SOURCE_LIBVIRTD: LIBVIRTD,
    Component.TARGET_LIBVIRTD: LIBVIRTD,
    Component.SOURCE_QEMU: QEMU,
    Component.TARGET_QEMU: QEMU,
    Component.CONNECTION: TUNNEL,
}
"""All other components are daemons."""


def inject(env: LabEnvironment, cell: Cell, source: Host, target: Host) -> Callable[[], object]:
    """Inject a fault and return a function that undoes it. Hosts restart their killed processes."""
    component, fault, _ = cell
    at_target = {
        Component.TARGET_DAEMON,
        Component.TARGET_LIBVIRTD,
        Component.TARGET_QEMU,
        Component.TARGET_HOST,
    }
    host = target if component in at_target else source
    if component is Component.LEADER:
        host = env.hosts[WITNESS]
    if component in {Component.SOURCE_HOST, Component.TARGET_HOST}:
        return _inject_host_fault(env, fault, host.name)
    process = _PROCESSES.get(component, DAEMON)
    if fault is Fault.FREEZE:
        host.suspend(process)
        return lambda: host.resume(process)
    if fault is Fault.KILL:
        host.kill(process)
        return lambda: None
    if component is Component.CONNECTION:
        env.lab("cut", source.name, target.name)
        return lambda: env.lab("heal")
    env.fault_filter.drop_cluster_traffic(host)
    return env.fault_filter.heal


def _inject_host_fault(env: LabEnvironment, fault: Fault, name: str) -> Callable[[], object]:
    command, undo_command = {
        Fault.KILL: (("kill", name), ("start", name)),
        Fault.LOSE: (("kill", name), ("start", name)),
        Fault.FREEZE: (("freeze", name), ("thaw", name)),
        Fault.CUT: (("cut", name), ("heal",)),
    }[fault]
    env.lab(*command)
    return lambda: env.lab(*undo_command)
