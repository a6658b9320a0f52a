"""Requests and replies of the methods for BMCs in NodeService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.replicated.bmc import BmcSettings, BmcState


class Bmc(Value, frozen=True):
    """A node's BMC and the result of its newest check. The password is never returned.

    `message` explains a state other than VERIFIED, or why the newest check was skipped.
    `hardware_id` is the UUID or serial number on which the BMC and the host agreed.
    """

    node: str = ""
    settings: BmcSettings = BmcSettings()
    state: BmcState = BmcState.UNVERIFIED
    message: str = ""
    hardware_id: str = ""
    checked_at_ms: int = 0
    checked_by: str = ""


class SetNodeBmcRequest(Value, frozen=True):
    """Replaces all settings.

    An empty `password` keeps the stored password. That is allowed only if all settings except
    `power_off` stay the same.
    """

    name: str = ""
    settings: BmcSettings = BmcSettings()
    password: str = ""
    dry_run: bool = False

    def __repr__(self) -> str:
        return f"SetNodeBmcRequest(name={self.name!r}, settings={self.settings!r})"


class DeleteNodeBmcRequest(Value, frozen=True):
    name: str = ""


class CheckNodeBmcRequest(Value, frozen=True):
    """`timeout_seconds` is how long to wait for the result; 0 only requests the check."""

    name: str = ""
    timeout_seconds: float = 0.0


class NodeBmcReply(Value, frozen=True):
    """The BMC after the call; None after a deletion."""

    bmc: Bmc | None = None
    changed: bool = False
    password_changed: bool = False


class ListNodeBmcsRequest(Value, frozen=True):
    pass


class ListNodeBmcsReply(Value, frozen=True):
    bmcs: tuple[Bmc, ...] = ()


class GetHardwareIdsRequest(Value, frozen=True):
    pass


class GetHardwareIdsReply(Value, frozen=True):
    """The UUID and the serial number of the responding host, as far as the host knows them."""

    ids: tuple[str, ...] = ()
