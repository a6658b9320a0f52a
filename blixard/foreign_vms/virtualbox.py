"""Reads the vbox:Machine element, which holds the VirtualBox settings that OVF cannot express.

Source: VirtualBox-settings.xsd in VirtualBox's sources.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from xml.etree.ElementTree import Element

from msgspec.structs import replace

from blixard.foreign_vms.machine import (
    TPM_VERSION_DIFFERENCE,
    ForeignNic,
    parse_number,
    parse_uuid,
    uuid_from_smbios_bytes,
)
from blixard.foreign_vms.text import attribute
from blixard.foreign_vms.unrecognized import ANYTHING, Vocabulary, settings_not_imported
from blixard.model.hardware import GuestClock

_INTERFACE_NAMES = {"0": "enp0s3", "1": "enp0s8", "2": "enp0s9", "3": "enp0s10"}
"""Linux's name for the adapter in each slot."""
_ADAPTER = "Hardware/Network/Adapter"
_ATTACHMENTS = ("BridgedInterface", "HostOnlyInterface", "InternalNetwork", "NATNetwork")
_MACHINE = Vocabulary({
    "": "required version uuid name OSType snapshotFolder lastStateChange",
    **dict.fromkeys(("Info", "Description", "MediaRegistry", "StorageControllers"), ANYTHING),
    "Hardware": "version uuid",
    "Hardware/CPU": "count",
    "Hardware/Firmware": "type",
    "Hardware/GuestProperties": ANYTHING,
    "Hardware/Memory": "RAMSize",
    "Hardware/Network": "",
    _ADAPTER: "slot enabled MACAddress cable type",
    **{f"{_ADAPTER}/{tag}": ANYTHING for tag in (*_ATTACHMENTS, "DisabledModes")},
    f"{_ADAPTER}/NAT": "",
    "Hardware/RTC": "localOrUTC",
    "Hardware/StorageControllers": ANYTHING,
    "Hardware/TrustedPlatformModule": "type location",
    "Platform": "architecture=x86",
    "Platform/CPU": "count",
    "Platform/RTC": "localOrUTC",
})  # fmt: skip


class VirtualBoxSettings:
    """The VirtualBox settings of a virtual system. Empty if another program exported the OVF."""

    def __init__(self, system: Element) -> None:
        self._machine = next(system.iterfind("Machine"), Element("Machine"))
        self._tpm = attribute(self._machine, ".//TrustedPlatformModule", "type", "None").lower()
        self.os_type = self._machine.get("OSType", "")
        self.uefi = attribute(self._machine, "Hardware/Firmware", "type").startswith("EFI")
        self.has_tpm = self._tpm != "none"

    def clock(self, default: GuestClock) -> GuestClock:
        """Return whether the real-time clock shows UTC or local time."""
        value = attribute(self._machine, ".//RTC", "localOrUTC").lower()
        return {"utc": GuestClock.UTC, "local": GuestClock.LOCAL}.get(value, default)

    def smbios_uuid(self) -> str:
        """Return the system UUID that the guest sees, or ''."""
        text = attribute(self._machine, "Hardware", "uuid") or self._machine.get("uuid", "")
        if attribute(self._machine, ".//SmbiosUuidLittleEndian", "enabled") == "true":
            return parse_uuid(text)
        return uuid_from_smbios_bytes(text)

    def complete_nics(self, nics: Sequence[ForeignNic]) -> tuple[ForeignNic, ...]:
        """Return the NICs with MACs and link states added.

        The OVF lists one NIC per enabled adapter slot, so NICs and adapters are paired in order.
        """
        adapters = self._machine.findall(f"{_ADAPTER}[@enabled='true']")
        adapters.sort(
            key=lambda adapter: parse_number(adapter.get("slot", "0"), "an adapter's slot")
        )
        completed = [
            replace(
                nic,
                mac=nic.mac or adapter.get("MACAddress", ""),
                connected=nic.connected and adapter.get("cable") != "false",
                guest_name=_INTERFACE_NAMES.get(adapter.get("slot", "0"), ""),
            )
            for nic, adapter in zip(nics, adapters, strict=False)
        ]
        return (*completed, *nics[len(completed) :])

    def differences(self) -> Iterator[str]:
        """Yield a sentence for each VirtualBox setting that cannot be imported."""
        if self._tpm == "v1_2":
            yield TPM_VERSION_DIFFERENCE
        yield from settings_not_imported(_MACHINE.unrecognized(self._machine), "VirtualBox")
