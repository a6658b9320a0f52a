"""The rule for port forwarding: each host port belongs to one VM in the whole cluster.

A VM's ports are therefore free on every node, and a migration does not need to check them.
"""

from __future__ import annotations

from collections.abc import Sequence

from blixard.model.errors import Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def forwarded_ports(nics: Sequence[NicSpec]) -> set[int]:
    """Return the host ports that are forwarded to the interfaces."""
    return {forward.host_port for nic in nics for forward in nic.forwards or ()}


def find_port_conflict(
    state: ClusterState, old: Sequence[NicSpec], new: Sequence[NicSpec]
) -> tuple[int, VmRecord] | None:
    """Return a newly requested port that another VM has, with that VM, or None.

    This scans all VMs, but only if `new` has a port that `old` lacks.
    """
    wanted = forwarded_ports(new) - forwarded_ports(old)
    others = state.vms.values() if wanted else ()
    found = [(port, vm) for vm in others for port in wanted & forwarded_ports(vm.spec.nics)]
    return min(found, key=lambda conflict: conflict[0], default=None)


def check(state: ClusterState, old: Sequence[NicSpec], new: Sequence[NicSpec]) -> None:
    """Check that the new ports are still free.

    :raises Refused: CONFLICT if another VM was given one of the ports meanwhile.
    """
    if (found := find_port_conflict(state, old, new)) is not None:
        message = f"port {found[0]} was assigned to another VM concurrently"
        raise Refused(Code.CONFLICT, message, field="spec.nics")
