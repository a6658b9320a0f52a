"""The record and commands for a host's baseboard management controller (BMC).

A BMC that reports "off" proves that the host's guests have stopped. The cluster trusts a BMC only
after a check has shown that the BMC belongs to that host.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.replicated.secret import Sealed


class FenceAgent(StrEnum):
    """How the daemon controls a host's power: with fence_redfish, or with ipmitool."""

    REDFISH = "redfish"
    IPMILAN = "ipmilan"


class BmcState(StrEnum):
    """The result of the newest check of a BMC."""

    UNVERIFIED = "unverified"  # not checked since the settings changed
    VERIFIED = "verified"  # reported "on" and the host's own UUID or serial number
    UNREACHABLE = "unreachable"  # did not respond, or rejected the login
    MISMATCH = "mismatch"  # responded, but could not be shown to belong to the host


class BmcSettings(Value, frozen=True):
    """How to reach a BMC. These are the only options that are passed to a fence agent.

    :param port: 0 selects 443 for Redfish and 623 for IPMI.
    :param system_uri: for Redfish, the path of the host's ComputerSystem.
    :param ca_certificate: for Redfish, the certificate (PEM) to trust instead of the system's CAs.
    :param insecure: for Redfish, skip the verification of the BMC's certificate.
    :param cipher_suite: for IPMI; 0 leaves the choice to ipmitool.
    :param power_off: allow the leader to cut the power of a host that has lost its lease, if the
        host has no watchdog, or an armed VM on a pool whose locks cannot fence.
    """

    agent: FenceAgent = FenceAgent.REDFISH
    address: str = ""
    port: int = 0
    username: str = ""
    system_uri: str = ""
    ca_certificate: str = ""
    insecure: bool = False
    cipher_suite: int = 0
    power_off: bool = False


class BmcRecord(Value, frozen=True):
    """The BMC of a node.

    :param revision: identifies the settings, so that a late check of older settings is ignored.
    :param hardware_id: the UUID or serial number on which the BMC and the host last agreed.
    :param check_requested: whether a check is due regardless of `checked_at_ms`.
    """

    node: str
    settings: BmcSettings
    password: Sealed
    revision: str
    state: BmcState = BmcState.UNVERIFIED
    message: str = ""
    hardware_id: str = ""
    checked_at_ms: int = 0
    checked_by: str = ""
    check_requested: bool = True

    @property
    def is_verified(self) -> bool:
        """Whether a check has shown that the BMC belongs to the host, and so can be trusted."""
        return self.state is BmcState.VERIFIED

    @property
    def may_power_off(self) -> bool:
        """Whether the leader may cut the host's power through this BMC."""
        return self.is_verified and self.settings.power_off


class PutBmc(Value, frozen=True, tag="put_bmc"):
    """Sets a node's BMC, which is unverified until its first check."""

    node: str
    settings: BmcSettings
    password: Sealed
    revision: str


class DropBmc(Value, frozen=True, tag="drop_bmc"):
    """Removes a node's BMC."""

    node: str


class RequestBmcCheck(Value, frozen=True, tag="request_bmc_check"):
    """Makes a check of a node's BMC due now."""

    node: str


class ReportBmcCheck(Value, frozen=True, tag="report_bmc_check"):
    """Records the result of a check.

    A check compares the hardware IDs that the BMC and the host report. If the host does not
    respond, the check is skipped, and `state` is None. The previous result then stays valid,
    because the BMC is needed precisely when its host has failed.
    """

    node: str
    revision: str
    state: BmcState | None
    message: str = ""
    hardware_id: str = ""


def password_of(node: str) -> str:
    """Return the context string that binds an encrypted BMC password to one node."""
    return f"node/{node}/bmc_password"
