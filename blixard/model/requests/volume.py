"""Requests and replies of VolumeService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.volume import DeletionProtection, Volume


class CreateVolumeRequest(Value, frozen=True):
    name: str = ""
    size_mib: int = 0
    tenant: str = ""
    pool: str = ""
    deletion_protection: DeletionProtection | None = None
    node: str = ""


class ResizeVolumeRequest(Value, frozen=True):
    """`size_mib` must not be less than the current size."""

    name: str = ""
    size_mib: int = 0


class DeleteVolumeRequest(Value, frozen=True):
    name: str = ""


class ApplyVolumeRequest(Value, frozen=True):
    """`size_mib` 0 and an empty `pool` or `node` change nothing, and neither does `dry_run`."""

    name: str = ""
    size_mib: int = 0
    absent: bool = False
    dry_run: bool = False
    tenant: str = ""
    pool: str = ""
    deletion_protection: DeletionProtection | None = None
    node: str = ""
    create_only: bool = False
    expect_revision: int = 0
    expect_uuid: str = ""


class ApplyVolumeReply(Value, frozen=True):
    """`before` and `after` are the declared fields as YAML."""

    changed: bool = False
    before: str = ""
    after: str = ""
    actions: tuple[str, ...] = ()
    volume: Volume | None = None
    warnings: tuple[str, ...] = ()


class GetVolumeRequest(Value, frozen=True):
    """`wait_seconds` is how long to wait for the node to finish the volume's last change.

    With `wait_for_move`, that includes a move to another pool or node.
    """

    name: str = ""
    wait_seconds: float = 0.0
    wait_for_move: bool = False


class ListVolumesRequest(Value, frozen=True):
    """A volume must match all given filters. An empty filter matches every volume."""

    node: str = ""
    vm: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListVolumesReply(Value, frozen=True):
    volumes: tuple[Volume, ...] = ()
    next_page_token: str = ""


class VolumeReply(Value, frozen=True):
    volume: Volume | None = None
    warnings: tuple[str, ...] = ()
