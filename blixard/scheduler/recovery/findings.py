"""What a node has found in its storage after a state restore."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from blixard.model.replicated.descriptions import DataKind, DataRef, Description, FoundData
from blixard.model.vm import Power
from blixard.state.activities import vm_activities


class Finding(NamedTuple):
    """One description.

    :param is_first_hand: see `blixard.model.replicated.catch_up`.
    :param guest: the power state of the VM's domain on the node; None without a domain.
    :param holder: for a volume, the UUID of the VM with which the node has described the volume.
    """

    node: str
    ref: DataRef
    description: Description
    is_first_hand: bool = False
    guest: Power | None = None
    holder: str = ""

    @property
    def is_active(self) -> bool:
        """Whether the node runs a guest of the VM, even a paused guest."""
        return self.guest in {Power.RUNNING, Power.PAUSED}


def list_findings(
    node: str, cluster_id: str, found: Iterable[FoundData], guests: Mapping[str, Power]
) -> list[Finding]:
    """Return the cluster's descriptions in the order in which they must be judged."""
    findings = []
    for data in found:
        ref, described = data.ref, data.description
        if described is None or described.cluster_id != cluster_id:
            continue
        if ref.kind is DataKind.OLD_DISK:
            if described.vm:  # The VM's record tells where the VM has failed over to.
                findings.append(Finding(node, ref, replace(described, old_disk=None)))
            # The files may be on their way in or out. The node forgets an old disk that is gone.
            findings.append(Finding(node, ref, replace(described, vm=None, volumes=())))
        elif data.path or _awaits_files(ref, described) or guests.get(ref.key) is Power.RUNNING:
            is_own = ref.kind is DataKind.VOLUME or (ref.kind is DataKind.VM and not ref.pool)
            is_first_hand = is_own and described.node == node
            guest = guests.get(ref.key) if is_first_hand else None
            findings.append(Finding(node, ref, described, is_first_hand, guest))
    holders = {
        volume.uuid: finding.ref.key
        for finding in findings
        if finding.ref.kind is DataKind.VM
        for volume in finding.description.volumes
    }
    findings = [each._replace(holder=holders.get(each.ref.key, "")) for each in findings]
    return sorted(findings, key=_order)


def _awaits_files(ref: DataRef, described: Description) -> bool:
    """Tell data that is not in place yet from data that is gone, whose description can linger."""
    vm = described.vm if ref.kind is DataKind.VM else None
    return vm is not None and vm_activities.awaits_disks(vm)


def _order(finding: Finding) -> tuple[object, ...]:
    """Judge the node's own disks after other news of their VMs, and clones after sources."""
    kind, vm = finding.ref.kind, finding.description.vm
    return (
        kind is not DataKind.NODE,
        kind is DataKind.VOLUME,
        finding.is_first_hand,
        bool(vm and vm.clone_of),
        finding.description.version,
    )
