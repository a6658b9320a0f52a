"""Requests and replies of PoolService."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.pool import Pool, PoolSpec


class SetPoolRequest(Value, frozen=True):
    """`update_mask` names the fields of `spec` to apply; if it is empty, all fields apply.

    With `create_only`, the call fails if the pool exists. `ceph_key` is the key of an RBD pool's
    user, which no call returns. If it is UNSET, the pool keeps its key.
    """

    spec: PoolSpec = PoolSpec()
    update_mask: tuple[str, ...] = ()
    create_only: bool = False
    dry_run: bool = False
    expect_revision: int = 0
    ceph_key: str | UnsetType = UNSET


class DeletePoolRequest(Value, frozen=True):
    name: str = ""
    dry_run: bool = False
    tenant: str = ""


class AcceptEmptyPoolRequest(Value, frozen=True):
    """`node` has the replaced drive of a local pool. A shared pool is accepted for all nodes."""

    name: str = ""
    node: str = ""
    dry_run: bool = False


class AcceptEmptyPoolReply(Value, frozen=True):
    """`vms` have lost a disk, and `volumes` are lost. `changed` is false for a usable pool."""

    pool: Pool | None = None
    changed: bool = False
    vms: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()


class GetPoolRequest(Value, frozen=True):
    name: str = ""


class PoolReply(Value, frozen=True):
    """`pool` is None after a deletion. `before` and `after` are the definitions as YAML."""

    pool: Pool | None = None
    changed: bool = False
    before: str = ""
    after: str = ""


class ListPoolsRequest(Value, frozen=True):
    pass


class ListPoolsReply(Value, frozen=True):
    pools: tuple[Pool, ...] = ()


class CheckPoolPathRequest(Value, frozen=True):
    path: str = ""
    plain_directory: bool = False


class CheckPoolPathReply(Value, frozen=True):
    problem: str = ""


class CheckCephPoolRequest(Value, frozen=True):
    spec: PoolSpec = PoolSpec()
    ceph_key: str = ""


class CheckCephPoolReply(Value, frozen=True):
    problem: str = ""
    identity: str = ""
