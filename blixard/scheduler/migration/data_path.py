"""Determines from the cluster state which data paths a migration may use. Pure.

The data path is native TLS (directly between the two QEMU processes) or a tunnel through the
daemons of the two nodes. If nothing here rules out native TLS, the source node tests whether it can
connect to the target that way.
"""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.operation import DataPath, MigrationWay, OperationRecord
from blixard.scheduler.migration.emulated import qemu_major_version
from blixard.state.cluster import ClusterState

NATIVE_ATTEMPTS_MAX = 2
"""After this many failed attempts, a migration that was using native TLS tries the tunnel."""
_CHANNELS_SINCE_VERSION = 9
"""The first QEMU version with which Blixard uses parallel connections (multifd).

An older QEMU can crash, and so lose its guest, if a parallel migration with TLS fails early. Native
TLS without multifd is unsafe too, so an older QEMU always uses the tunnel.
"""
_CHANNEL_MIB_PER_SECOND = 256
"""About the rate that one core can send with QEMU's TLS."""
_COMPRESSED_CHANNEL_MIB_PER_SECOND = 64
"""About the rate that one core can send if it also compresses, counted after compression."""


def tunnel_reason(state: ClusterState, migration: OperationRecord) -> str:
    """Return why the migration's next attempt must use the tunnel; '' if it may use native TLS."""
    if migration.way is not MigrationWay.LIVE:
        return "native TLS is only for live migrations"
    previous = migration.data_path
    if previous is UNSET or (migration.attempts or 0) < NATIVE_ATTEMPTS_MAX:
        return ""
    if previous.path is DataPath.TUNNEL:
        return previous.reason
    return (
        f"{NATIVE_ATTEMPTS_MAX} attempts failed before; the log of node {migration.source} has "
        "the errors"
    )


def limit_channels(channels: int, mib_per_second: int, *, compressed: bool = False) -> int:
    """Return how many of the connections a migration with this bandwidth limit may use.

    Each parallel connection lets QEMU exceed the limit by about 5 MiB/s, so a migration uses only
    as many connections as it needs to reach the limit.

    :param mib_per_second: 0 for no limit.
    """
    channel_rate = _COMPRESSED_CHANNEL_MIB_PER_SECOND if compressed else _CHANNEL_MIB_PER_SECOND
    return min(channels, -(-mib_per_second // channel_rate) or channels)


def channels_blocker(state: ClusterState, source: str, target: str) -> str:
    """Return why the QEMU that is installed on the two nodes rules out native TLS, or ''."""
    for name in (source, target):
        node = state.nodes.get(name)
        if node is None or qemu_major_version(node) < _CHANNELS_SINCE_VERSION:
            return f"node {name} has no QEMU {_CHANNELS_SINCE_VERSION}.0, which native TLS needs"
    return ""


def guest_blocker(qemu_version: int | None) -> str:
    """Return why the guest's own QEMU process rules out native TLS, or ''.

    :param qemu_version: the major version of the process; None if the guest is off.
    """
    if qemu_version is None:
        return "the guest is not running"
    if qemu_version < _CHANNELS_SINCE_VERSION:
        return (
            f"the guest still runs in QEMU {qemu_version}, and native TLS needs QEMU "
            f"{_CHANNELS_SINCE_VERSION}.0"
        )
    return ""
