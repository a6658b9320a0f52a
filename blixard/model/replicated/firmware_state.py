"""What the cluster knows about a VM's firmware state: its TPM state and its UEFI variables."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from blixard.model.base import Value


class FirmwarePart(StrEnum):
    """One file of the firmware state. Secure Boot has its own file of UEFI variables."""

    TPM = "tpm"
    UEFI = "uefi"
    SECURE_BOOT = "secure_boot"


class FirmwareStateRecord(Value, frozen=True):
    """The parts of a VM's firmware state.

    :param created: the parts that the VM's node has seen, and therefore may not create again.
    :param lost: the created parts that are missing or damaged.
    :param discarded: the lost parts that an operator has given up, until the node has removed them.
    """

    created: tuple[FirmwarePart, ...] = ()
    lost: tuple[FirmwarePart, ...] = ()
    discarded: tuple[FirmwarePart, ...] = ()


class ReportFirmwareState(Value, frozen=True, tag="report_firmware_state"):
    """Reports what the VM's node has found at the given `revision` of the VM."""

    uuid: str
    revision: int
    found: FirmwareStateRecord


def describe_parts(parts: Iterable[str]) -> str:
    """Return the names of parts for use in a sentence."""
    return " and ".join(
        "the TPM state" if part == FirmwarePart.TPM else "the UEFI variable store" for part in parts
    )
