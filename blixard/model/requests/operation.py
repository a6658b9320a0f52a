"""Requests and replies of OperationService, and of what begins operations."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.operation import Operation


class MigrateVmRequest(Value, frozen=True):
    """`target_node_id` is a node's name; empty: where it fits best.

    Without `live_migration` and `offline` a guest that runs moves live, and a VM that is off as it
    is. `force` overrides what is only inadvisable. `mib_per_second` 0: what the settings allow.
    """

    vm_name: str = ""
    target_node_id: str = ""
    live_migration: bool = False
    force: bool = False
    offline: bool = False
    dry_run: bool = False
    mib_per_second: int = 0


class MigrateVmReply(Value, frozen=True):
    """The operation that began; of a dry run one without an id."""

    operation: Operation | None = None


class ListOperationsRequest(Value, frozen=True):
    """Filters: all given ones must match. `running`: without those that are over."""

    vm_name: str = ""
    node: str = ""
    running: bool = False
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListOperationsReply(Value, frozen=True):
    operations: tuple[Operation, ...] = ()
    next_page_token: str = ""


class GetOperationRequest(Value, frozen=True):
    """`wait_seconds`: how long to wait until it is over."""

    id: str = ""
    wait_seconds: float = 0.0


class FollowOperationRequest(Value, frozen=True):
    id: str = ""


class CancelOperationRequest(Value, frozen=True):
    id: str = ""


class ResolveOperationRequest(Value, frozen=True):
    """`host_is_off`: a person knows that the source's host is."""

    id: str = ""
    host_is_off: bool = False


class OperationReply(Value, frozen=True):
    operation: Operation | None = None


class AdmitMigrationRequest(Value, frozen=True):
    id: str = ""


class AdmitMigrationReply(Value, frozen=True):
    """What the daemons of source and target agree on."""

    offer: bytes = b""


class MeasureVmRequest(Value, frozen=True):
    name: str = ""


class MeasureVmReply(Value, frozen=True):
    """`disk_bytes` are taken up by its files and volumes, without the image below its disk.

    `why_not_live` says why its guest cannot move while it runs; '' where it can, or is off.
    """

    disk_bytes: int = 0
    why_not_live: str = ""
