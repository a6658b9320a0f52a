"""The record and the command with which a node reports the health of its host."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

FLAPPING_LOSSES = 2
"""An uplink is *flapping* if it was lost this often without a long stable period in between."""
LOSSY_PERCENT = 10
"""A link is *lossy* if this share of its probes gets no answer: about 5% loss in each direction."""


class LinkRole(StrEnum):
    """What a peer uses one of its addresses for."""

    PREFERRED = "preferred"
    STANDBY = "standby"
    MIGRATION = "migration"


class LinkFault(Value, frozen=True):
    """A node's probes of one address of a peer are lost.

    :param address: the ``HOST:PORT`` of the peer.
    :param lost_bytes: the size of the lost packets, if only large packets are lost.
    :param loss_percent: the share of the probes that get no answer, if the link is lossy.
    """

    peer: str
    address: str
    role: LinkRole
    lost_bytes: int = 0
    loss_percent: int | UnsetType = UNSET

    @property
    def is_down(self) -> bool:
        """Whether no packets pass."""
        return not (self.lost_bytes or self.loss_percent)


class BridgeLink(Value, frozen=True):
    """The link of a network's host bridge to the other hosts.

    :param mtu: the smallest MTU of the bridge and its uplinks; 0 if the node ignores that check.
    :param degraded: why the link has lost its redundancy, or ''.
    """

    mtu: int = 0
    degraded: str = ""


class NodeHealth(Value, frozen=True):
    """The faults that a node has found on its host. The default value means that there are none.

    A pool's problems are in the pool's own record.

    :param hypervisor: why the hypervisor cannot be used, or ''.
    :param data_disk: why the file system of the data directory cannot be written, or ''.
    :param disk_errors: the sorted UUIDs of the VMs whose guests are paused by a disk error.
    :param networks: ``CAUSE: REMEDY`` for each network that the host cannot provide, by name.
    :param has_foreign_guests: whether the host runs guests other than those of the node's VMs. Set
        only while a fault could lead to a reset of the host.
    :param outdated_qemu: the guests whose QEMU has been replaced on disk since they started. Maps
        a VM's UUID to the major version of its process, or to 0 if the process does not respond.
    :param lost_uplinks: those of the `networks` whose guests are cut off from the other hosts.
    :param uplink_losses: how often each network has recently lost its uplink, up to
        `FLAPPING_LOSSES`.
    :param link_faults: the faulty links from this node to peers that are up.
    :param cut_peers: the members that answer another voter, but this node on no link.
    :param migration_address: no fault, but the address on a dedicated migration network that the
        other nodes are to probe.
    :param bridge_links: the link of each network that has a host bridge, also without a fault.
    """

    hypervisor: str = ""
    data_disk: str = ""
    disk_errors: tuple[str, ...] = ()
    networks: dict[str, str] = {}
    has_foreign_guests: bool | UnsetType = UNSET
    outdated_qemu: dict[str, int] | UnsetType = UNSET
    lost_uplinks: tuple[str, ...] | UnsetType = UNSET
    uplink_losses: dict[str, int] | UnsetType = UNSET
    link_faults: tuple[LinkFault, ...] | UnsetType = UNSET
    cut_peers: tuple[str, ...] | UnsetType = UNSET
    migration_address: str | UnsetType = UNSET
    bridge_links: dict[str, BridgeLink] | UnsetType = UNSET

    @property
    def can_start_vms(self) -> bool:
        """Whether the hypervisor and the data disk work."""
        return not (self.hypervisor or self.data_disk)


HEALTHY = NodeHealth()


class ReportHealth(Value, frozen=True, tag="report_health"):
    """Replaces the health record of the proposing node."""

    health: NodeHealth
