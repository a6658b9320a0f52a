"""Requests and replies for high availability."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.ha import HostLoss, NodeHa, VmHa


class GetHaStatusRequest(Value, frozen=True):
    """Asks for the leases of the nodes and the state of each VM with high availability."""


class SetHaArmedRequest(Value, frozen=True):
    """Turns automatic failover on or off in the whole cluster. An empty request turns it on."""

    disarm: bool = False
    dry_run: bool = False


class EndFailoverWaitRequest(Value, frozen=True):
    """Stops waiting for the hosts that are missing since their shutdown or a cluster outage."""

    dry_run: bool = False


class HaStatusReply(Value, frozen=True):
    """`message` says why no VM in the cluster can fail over automatically; '' if VMs can."""

    armed: bool = False
    voters: int = 0
    message: str = ""
    nodes: tuple[NodeHa, ...] = ()
    vms: tuple[VmHa, ...] = ()
    changed: bool = False


class PlanHaRequest(Value, frozen=True):
    """Simulates the failure of the node named in `without`.

    If `without` is empty, the failure of each node is simulated in turn.
    """

    without: str = ""


class HaPlanReply(Value, frozen=True):
    """`survives` means that the VMs with high availability survive each of the `losses`."""

    survives: bool = False
    losses: tuple[HostLoss, ...] = ()
