"""The rule for forwarded ports: a host's port is one VM's in the whole cluster, as a MAC is.

So a VM finds its ports free on whichever node it comes to, and no move has to ask.
"""

from __future__ import annotations

from collections.abc import Sequence

from blixard.model.errors import Code
from blixard.model.record import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def ports(nics: Sequence[NicSpec]) -> set[int]:
    """The host's ports that lead to these interfaces."""
    return {one.host_port for nic in nics for one in nic.forwards or ()}


def taken(
    state: ClusterState, old: Sequence[NicSpec], new: Sequence[NicSpec]
) -> tuple[int, VmRecord] | None:
    """A port that a VM is to get and another one has, with that VM; None where there is none.

    All VMs are gone through, and only for a port that is new.
    """
    wanted = ports(new) - ports(old)
    others = state.vms.values() if wanted else ()
    found = [(port, vm) for vm in others for port in wanted & ports(vm.spec.nics)]
    return min(found, key=lambda one: one[0], default=None)


def check(state: ClusterState, old: Sequence[NicSpec], new: Sequence[NicSpec]) -> None:
    """:raises Refused: CONFLICT where another VM got a port since this was decided."""
    if (found := taken(state, old, new)) is not None:
        message = f"another VM was given port {found[0]} meanwhile"
        raise Refused(Code.CONFLICT, message, field="spec.nics")
