"""Examines an RBD pool: its identity, its capacity, its health, and the rights of its user."""

from __future__ import annotations

import errno
import secrets
from typing import Any, NamedTuple

from blixard.hypervisor.ceph import commands
from blixard.hypervisor.ceph.commands import CephError, Program
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.volume import MIB

OPERATION_SECONDS = 5
"""Ceph counts as unavailable if one reply takes longer."""
SLOW_SECONDS = 2.0
"""Ceph counts as slow if `check_response` keeps taking longer. Ceph itself warns after 30 s."""
SLOW_MESSAGE = (
    f"Ceph is slow: a small read takes this node more than {SLOW_SECONDS:g} s, so guests may stall"
)
_DEADLINE_SECONDS = 20.0
_DENIED = {errno.EACCES, errno.EPERM}
_WARNINGS = {
    "OSD_FULL": "Ceph is full, so guests wait for their writes: add an OSD, or delete data",
    "PG_AVAILABILITY": "some of Ceph's data is unavailable, so guests may stall",
    "SLOW_OPS": "Ceph is slow, so guests may stall",
}
"""The health checks of Ceph that affect guests, most severe first."""


class PoolStatus(NamedTuple):
    """The state of an RBD pool.

    :param identity: the cluster's FSID and the pool's number, which Ceph never uses again.
    :param warning: why guests may stall, with the remedy, or ''.
    """

    identity: str
    size_mib: int
    free_mib: int
    warning: str


async def read_status(connection: CephConnection) -> PoolStatus:
    """Ask the monitors for a pool's state.

    :raises CephError: with the cause and the remedy.
    """
    status, usage = await _ask_monitors(connection, "status", "df detail")
    pool = next((pool for pool in usage["pools"] if pool["name"] == connection.pool), None)
    if pool is None:
        # Without a manager, or just after the pool's creation, `ceph df` omits an existing pool.
        await check_response(connection)
        raise CephError(f"Ceph reports no usage for its pool {connection.pool}: start a ceph-mgr")
    return parse_status(status, pool)


def parse_status(status: dict[str, Any], pool: dict[str, Any]) -> PoolStatus:
    """Combine the output of ``ceph status`` with a pool's entry in ``ceph df detail``."""
    stats, checks = pool["stats"], status["health"]["checks"]
    stored, free = stats["stored"], stats["max_avail"]
    warnings = [text for check, text in _WARNINGS.items() if check in checks]
    if quota := stats.get("quota_bytes"):
        free = min(free, max(quota - stored, 0))
    if 0 < (quota or 0) <= stored or 0 < stats.get("quota_objects", 0) <= stats["objects"]:
        warnings.insert(
            0,
            f"the Ceph pool {pool['name']} has reached its quota, so guests wait for their "
            "writes: raise the quota with 'ceph osd pool set-quota', or delete data",
        )
    identity = f"{status['fsid']}/{pool['id']}"
    return PoolStatus(identity, (stored + free) // MIB, free // MIB, next(iter(warnings), ""))


async def check_response(connection: CephConnection) -> None:
    """Check that the monitors accept the key, and that an OSD answers a read.

    :raises CephError: with the cause and the remedy.
    """
    try:
        # This command reads one small object, however many images the pool has.
        await _run(connection, "rbd", "mirror", "pool", "info", connection.pool)
    except CephError as error:
        raise _explained(connection, error) from error


async def check_writable(connection: CephConnection) -> None:
    """Check that the user may write to the pool. The check leaves no object behind.

    :raises CephError: with the cause and the remedy.
    """
    missing_object = f"blixard-check-{secrets.token_hex(16)}"
    try:
        # Ceph checks the right to write before it looks for the object, also in a full pool.
        await _run(
            connection, "rados", f"--pool={connection.pool}", "rm", "--force-full", missing_object
        )
    except CephError as error:
        if error.errno != errno.ENOENT:
            raise _explained(connection, error) from error


def other_pool_message(connection: CephConnection) -> str:
    """Return the problem of a pool whose identity differs from the recorded identity."""
    return (
        f"the Ceph pool {connection.pool} at {', '.join(connection.monitors)} is not the pool that "
        "holds the disks: the monitors belong to another cluster, or the pool was created again"
    )


async def _ask_monitors(connection: CephConnection, *queries: str) -> list[Any]:
    try:
        return await commands.query_monitors(
            connection,
            queries,
            deadline_seconds=_DEADLINE_SECONDS,
            operation_seconds=OPERATION_SECONDS,
        )
    except CephError as error:
        raise _explained(connection, error) from error


async def _run(connection: CephConnection, program: Program, *arguments: str) -> None:
    await commands.run(
        connection,
        program,
        *arguments,
        deadline_seconds=_DEADLINE_SECONDS,
        operation_seconds=OPERATION_SECONDS,
    )


def _explained(connection: CephConnection, error: CephError) -> CephError:
    user, pool = f"client.{connection.user}", connection.pool
    if error.errno == errno.EKEYREJECTED:
        message = f"Ceph rejects the user {user} or its key: compare with 'ceph auth get {user}'"
    elif error.errno == errno.ENOTCONN:
        message = (
            f"no Ceph monitor answers at {', '.join(connection.monitors)}: check the addresses, "
            "the network and the monitors' quorum"
        )
    elif error.errno == errno.ENOENT:
        message = f"Ceph has no pool {pool}: see 'ceph osd pool ls'"
    elif error.errno in _DENIED:
        message = (
            f"the Ceph user {user} may not use the pool {pool}: give the user the capabilities "
            f"mon 'profile rbd' and osd 'profile rbd pool={pool}'"
        )
    elif error.errno == errno.ETIMEDOUT:
        message = (
            f"Ceph does not answer within {OPERATION_SECONDS} s: see 'ceph health detail', and "
            "check the network to the OSDs"
        )
    else:
        return error
    return CephError(message, error.errno)
