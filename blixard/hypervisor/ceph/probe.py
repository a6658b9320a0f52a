"""Examines an RBD pool: its identity, its capacity, its health, and the rights of its user."""

from __future__ import annotations

import errno
import secrets
from collections.abc import Sequence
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
_READS_PER_OSD = 8
"""Ceph spreads objects evenly, so all of these reads miss a given OSD in 1 of 3000 cases."""
_READS_MIN, _READS_MAX = 64, 4096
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
    :param pools: the Ceph pools that hold the images: the named pool, and its data pool if any.
    :param has_inactive_data: whether Ceph knows that some reads hang, for all of its clients.
    """

    identity: str
    size_mib: int
    free_mib: int
    warning: str
    pools: tuple[str, ...]
    osds: int
    has_inactive_data: bool


async def read_status(connection: CephConnection, last: PoolStatus | None = None) -> PoolStatus:
    """Ask the monitors for a pool's state. `last` is the previous result.

    :raises CephError: with the cause and the remedy.
    """
    status, usage = await _ask_monitors(connection, "status", "df detail")
    entries = {pool["name"]: pool for pool in usage["pools"]}
    names = dict.fromkeys((connection.pool, await _data_pool(connection, last)))
    for name in names:
        if name not in entries:
            # Without a manager, or just after the pool's creation, `ceph df` omits the pool.
            (existing,) = await _ask_monitors(connection, "osd pool ls")
            if name not in existing:
                raise _explained(connection, CephError("", errno.ENOENT), name)
            raise CephError(f"Ceph reports no usage for its pool {name}: start a ceph-mgr")
    return parse_status(status, [entries[name] for name in names])


async def _data_pool(connection: CephConnection, last: PoolStatus | None) -> str:
    """Return the pool for the data of new images, which Ceph's configuration can also select."""
    if connection.data_pool:
        return connection.data_pool
    try:
        options = await commands.run_json(
            connection,
            "rbd",
            *("config", "pool", "list", connection.pool),
            deadline_seconds=_DEADLINE_SECONDS,
            operation_seconds=OPERATION_SECONDS,
        )
    except CephError as error:
        if last and error.errno == errno.ETIMEDOUT:
            return last.pools[-1]  # One silent OSD must not make the pool unavailable at once.
        raise _explained(connection, error) from error
    values = {option["name"]: option["value"] for option in options}
    return values.get("rbd_default_data_pool") or connection.pool


def parse_status(status: dict[str, Any], pools: Sequence[dict[str, Any]]) -> PoolStatus:
    """Combine the output of ``ceph status`` with entries of ``ceph df detail``.

    :param pools: the named pool, followed by its data pool if it has one.
    """
    stats, checks = pools[-1]["stats"], status["health"]["checks"]
    stored, free = stats["stored"], stats["max_avail"]
    if quota := stats.get("quota_bytes"):
        free = min(free, max(quota - stored, 0))
    warnings = [
        f"the Ceph pool {pool['name']} has reached its quota, so guests wait for their "
        "writes: raise the quota with 'ceph osd pool set-quota', or delete data"
        for pool in pools
        if _is_at_quota(pool["stats"])
    ]
    warnings += [text for check, text in _WARNINGS.items() if check in checks]
    return PoolStatus(
        identity=f"{status['fsid']}/{pools[0]['id']}",
        size_mib=(stored + free) // MIB,
        free_mib=free // MIB,
        warning=next(iter(warnings), ""),
        pools=tuple(pool["name"] for pool in pools),
        osds=status["osdmap"].get("num_osds", 0),
        has_inactive_data="PG_AVAILABILITY" in checks,
    )


def _is_at_quota(stats: dict[str, int]) -> bool:
    return (
        0 < stats.get("quota_bytes", 0) <= stats["stored"]
        or 0 < stats.get("quota_objects", 0) <= stats["objects"]
    )


async def check_response(connection: CephConnection) -> None:
    """Check that the monitors accept the key, and that an OSD answers a read.

    :raises CephError: with the cause and the remedy.
    """
    try:
        # This command reads one small object, however many images the pool has.
        await _run(connection, "rbd", "mirror", "pool", "info", connection.pool_spec)
    except CephError as error:
        raise _explained(connection, error) from error


async def _check_writable(connection: CephConnection, pool: str) -> None:
    """Check that the user may write to a pool. The check leaves no object behind.

    :raises CephError: with the cause and the remedy.
    """
    missing_object = f"blixard-check-{secrets.token_hex(16)}"
    try:
        # Ceph checks the right to write before it looks for the object, also in a full pool.
        await _run(
            connection,
            "rados",
            *connection.rados_options(pool),
            "rm",
            "--force-full",
            missing_object,
        )
    except CephError as error:
        if error.errno != errno.ENOENT:
            raise _explained(connection, error, pool) from error


async def check_settings(connection: CephConnection) -> PoolStatus:
    """Check everything that new settings must allow.

    :raises CephError: with the cause and the remedy.
    """
    await check_response(connection)
    status = await read_status(connection)
    for pool in status.pools:
        await _check_writable(connection, pool)
    if not status.warning:  # Writes may hang otherwise, and a full pool must accept a new key.
        await _try_image(connection, status)
    return status


async def _try_image(connection: CephConnection, status: PoolStatus) -> None:
    """Create and remove an image. This also has the effect of `create_trash`."""
    image = f"{connection.pool_spec}/blixard-check-{secrets.token_hex(8)}"
    try:
        await commands.run(
            connection, "rbd", "create", "--size=1M", *connection.creation_options, image
        )
    except CephError as error:
        pool, data_pool = status.pools[0], status.pools[-1]
        if error.errno in _DENIED:
            remedy = (
                "Ceph initializes a pool with its first image, so as Ceph's administrator run "
                f"'rbd create --size 1 --data-pool {data_pool} {pool}/first && rbd rm {pool}/first'"
            )
        elif error.errno in {errno.EINVAL, errno.EOPNOTSUPP}:
            remedy = (
                "an erasure-coded pool can only be the data pool, and needs "
                f"'ceph osd pool set {data_pool} allow_ec_overwrites true'"
            )
        else:
            raise
        raise CephError(f"cannot create an image ({error.message}): {remedy}") from error
    await commands.run(connection, "rbd", "rm", "--no-progress", image)


async def create_trash(connection: CephConnection) -> None:
    """Create the object through which Ceph removes images, which a full pool would refuse."""
    try:
        await _run(connection, "rados", *connection.rados_options(), "create", "rbd_trash")
    except CephError as error:
        if error.errno != errno.EEXIST:
            raise


async def all_osds_answer(connection: CephConnection, status: PoolStatus) -> bool:
    """Return whether reads that are spread over the OSDs are all answered in time.

    Every node reads the same objects, so nodes that reach the same OSDs agree.
    """
    count = min(max(status.osds * _READS_PER_OSD, _READS_MIN), _READS_MAX)
    arguments = (str(count), connection.namespace, *status.pools)
    in_flight = f"--objecter-inflight-ops={2 * _READS_MAX}"
    return await _run(connection, "read_process", in_flight, *arguments) == b"0"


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


async def _run(connection: CephConnection, program: Program, *arguments: str) -> bytes:
    return await commands.run(
        connection,
        program,
        *arguments,
        deadline_seconds=_DEADLINE_SECONDS,
        operation_seconds=OPERATION_SECONDS,
    )


def _explained(connection: CephConnection, error: CephError, pool: str = "") -> CephError:
    user, pool = f"client.{connection.user}", pool or connection.pool
    scope = f"pool={pool} namespace={connection.namespace}".removesuffix(" namespace=")
    if error.errno == errno.EKEYREJECTED:
        message = f"Ceph rejects the user {user} or its key: compare with 'ceph auth get {user}'"
        if connection.is_secure:
            message += ", and check that Ceph's ms_mon_service_mode includes secure"
    elif error.errno == errno.ENOTCONN:
        message = (
            f"no Ceph monitor answers at {', '.join(connection.monitors)}: check the addresses, "
            "the network and the monitors' quorum"
        )
    elif error.errno == errno.ENOENT and "namespace '" in error.message:
        message = f"the namespace is missing: run 'rbd namespace create {connection.pool_spec}'"
    elif error.errno == errno.ENOENT:
        message = f"Ceph has no pool {pool}: see 'ceph osd pool ls'"
    elif error.errno in _DENIED:
        message = (
            f"the Ceph user {user} may not use the pool {pool}: give the user the capabilities "
            f"mon 'profile rbd' and osd 'profile rbd {scope}'"
        )
    elif error.errno == errno.ETIMEDOUT:
        message = (
            f"Ceph does not answer within {OPERATION_SECONDS} s: see 'ceph health detail', and "
            "check the network to the OSDs"
        )
        if connection.is_secure:
            message += ", and that their ms_service_mode includes secure"
    else:
        return error
    return CephError(message, error.errno)
