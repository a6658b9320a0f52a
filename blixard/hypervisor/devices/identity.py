"""Checks that assigned devices are still the ones at their addresses. Pure.

A new card, a firmware update or a replugged cable changes addresses. Without this check, a guest
could take another device from the host, such as the controller of the host's disks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from blixard.model.device import DeviceAssignment, HostDevice
from blixard.model.errors import BlixardError, Code


def check_assignments(
    assignments: Iterable[DeviceAssignment], inventory: Sequence[HostDevice]
) -> None:
    """Raise FAILED_PRECONDITION unless a guest may take all assigned devices now."""
    for assignment in assignments:
        for device in assignment.devices:
            if cause := _mismatch(device, assignment, inventory):
                raise unusable_device_error(assignment, device, cause)


def unusable_device_error(
    assignment: DeviceAssignment, device: HostDevice, cause: str
) -> BlixardError:
    """Return the error of a start that fails because of a device."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the guest cannot have {device.bus.upper()} device {device.address} of class "
        f"{assignment.device_class}, because {cause}: see 'blixard device list'",
        field="devices",
    )


def _mismatch(
    device: HostDevice, assignment: DeviceAssignment, inventory: Sequence[HostDevice]
) -> str:
    found = next((other for other in inventory if other.address == device.address), None)
    if found is None:
        return "the host has no device at that address"
    if found.identity != device.identity:
        return f"that address now holds {_label(found)} instead of {_label(device)}"
    if found.physical_function != device.physical_function:
        return "that address now belongs to another card"
    if found.blocker or not found.iommu_group:
        return found.blocker
    # Compare the members, because the groups are numbered again at each boot.
    members = {other.address for other in inventory if other.iommu_group == found.iommu_group}
    if not members.issubset(assigned.address for assigned in assignment.devices):
        return f"its IOMMU group now consists of {', '.join(sorted(members))}"
    return ""


def _label(device: HostDevice) -> str:
    return f"{device.id} with serial number {device.serial}" if device.serial else device.id
