"""Defines what a host needs to know to enforce security groups, and the interface of enforcers."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import NamedTuple

import msgspec

from blixard.model.errors import BlixardError, Code
from blixard.model.security_group import SecurityGroupRecord


class FilteredNic(NamedTuple):
    """An interface of a VM that is in security groups, or is separated from other tenants.

    :param address: the only IPv4 address that the guest may use; '' if the cluster assigns none.
    :param groups: the sorted names of the VM's groups.
    :param separated_tenant: the only tenant that the guest reaches on nat; '' for all.
    :param has_address_filter: whether the guest is kept from the addresses of others.
    :param held: those of the network's taken addresses that belong to the VM.
    """

    uuid: str
    mac: str
    address: str
    groups: tuple[str, ...]
    is_migrating: bool = False
    network: str = ""
    separated_tenant: str = ""
    has_address_filter: bool = False
    held: tuple[str, ...] = ()


class Policy(msgspec.Struct, frozen=True, kw_only=True):
    """The security groups as one node sees them.

    :param nics: the filtered interfaces on all nodes, by MAC address. The interfaces of other
        nodes' VMs are included, because a guest can still run on this host after its VM has failed
        over to another node.
    :param selected: for each tenant and `SecurityRule.selector`, the MAC addresses of that tenant's
        VMs with that label or in that group.
    :param filtered_vms: the UUIDs of the VMs that are in groups, or are separated from others.
    :param grouped_vms: those of `filtered_vms` that are in groups.
    :param local_vms: those of `filtered_vms` that are on this node or are migrating to it, and
        have a tap device.
    :param taken: for each network on which the cluster has not assigned the address of a filtered
        interface, the addresses of the VMs and of their gateways.
    :param nat_tenants: the tenant of each interface on nat, by MAC address.
    :param blocks_loopback: whether a guest on this node is kept from the loopback address.
    """

    nics: Mapping[str, FilteredNic] = {}
    groups: Mapping[str, SecurityGroupRecord] = {}
    selected: Mapping[tuple[str, str], tuple[str, ...]] = {}
    filtered_vms: frozenset[str] = frozenset()
    grouped_vms: frozenset[str] = frozenset()
    local_vms: frozenset[str] = frozenset()
    taken: Mapping[str, tuple[str, ...]] = {}
    nat_tenants: Mapping[str, str] = {}
    nat_subnet: str = ""
    blocks_loopback: bool = False


class Enforcer:
    """The base class of enforcers.

    This class enforces nothing, which suits a backend whose guests have no network devices.
    """

    def __init__(self) -> None:
        self.policy: Callable[[], Policy] = Policy
        self._export_path: Path | None = None
        self.has_vm: Callable[[str], bool] = lambda uuid: True
        self._is_confirmed = False

    def use(
        self,
        read: Callable[[], Policy],
        export_path: Path | None = None,
        has_vm: Callable[[str], bool] = lambda uuid: True,
    ) -> None:
        """Read the policy from `read` from now on. `read` is called from any thread.

        :param export_path: the file to which a copy of the filters is written. The host's firewall
            configuration can include that file, so that a reload keeps the filters.
        :param has_vm: returns whether the cluster state has a VM with the given UUID.
        """
        self.policy, self._export_path, self.has_vm = read, export_path, has_vm

    def confirm(self) -> None:
        """Record that a quorum has confirmed that this node's copy of the cluster state is current.

        A daemon can start with an old or empty state. Until this call, the filters that an earlier
        daemon process has left are therefore not replaced.
        """
        self._is_confirmed = True

    @property
    def is_confirmed(self) -> bool:
        """Whether `confirm` has been called."""
        return self._is_confirmed

    def sync(self) -> int:
        """Bring the host's filters up to date, and count the filtered tap devices.

        This call blocks.

        :raises BlixardError: if the filters cannot be loaded.
        """
        return 0

    def recheck_seconds(self) -> float | None:
        """Return how soon `sync` must run again even without a change; None if it need not."""
        return None

    def watch(self, on_change: Callable[[], None]) -> AbstractContextManager[object]:
        """Call `on_change` on the running event loop after the host's devices or rules change."""
        return nullcontext()

    def prepare(self, macs: Collection[str], *, has_user_nic: bool = False) -> None:
        """Ensure that interfaces with these MAC addresses cannot start unfiltered.

        This call blocks.

        :param has_user_nic: whether one of the interfaces is on the network ``user``.
        """
        policy = self.policy()
        if policy.nics.keys() & macs or (has_user_nic and policy.blocks_loopback):
            self.sync()

    def check_nics(self, uuid: str, has_tap_by_mac: Mapping[str, bool]) -> None:
        """Raise FAILED_PRECONDITION if the VM needs filters, and one of the NICs would have none.

        That can happen if the guest resumes with an older definition, as from a snapshot.
        """
        policy = self.policy()
        for mac, has_tap in has_tap_by_mac.items() if uuid in policy.filtered_vms else ():
            if has_tap and mac in policy.nics and policy.nics[mac].uuid == uuid:
                continue
            if uuid in policy.grouped_vms:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"the guest would run with its former interface {mac}, which the VM's security "
                    "groups cannot filter: remove the groups from the VM, and add the groups again "
                    "once the guest runs",
                )
            if has_tap:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"the guest would run with its former interface {mac}, which cannot be "
                    "isolated: give the VM an interface with this MAC address on any network "
                    "except 'user', and try again",
                )
