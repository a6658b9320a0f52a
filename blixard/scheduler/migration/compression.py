"""Decides whether a live migration with native TLS compresses the guest's memory. Pure.

Compression helps only while the cores can compress faster than the link can send. See
docs/design/migration.md#compression.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

from msgspec import UNSET

from blixard.model.operation import OperationRecord
from blixard.scheduler.migration.emulated import qemu_major_version
from blixard.state.cluster import ClusterState

THREAD_MIB_PER_SECOND = 100
"""The memory that one thread compresses and encrypts per second, if it gets half of a core."""
_QEMU_VERSION_MIN = 10
"""QEMU 9 drops a compressed packet that has only zero pages, which corrupts the guest's memory."""


class CompressionInputs(NamedTuple):
    """What the source knows about one attempt. The rates are in MiB/s.

    :param setting: the source's ``migration.compression``.
    :param blocker: why compression is impossible; '' if it is possible.
    :param threads: how many threads can compress or decompress at once on each of the two nodes.
    :param link_rate: the measured rate of the link; 0 if unknown, or too high to measure.
    :param rate_limit: the migration's bandwidth limit; 0 for none.
    """

    setting: Literal["auto", "always", "never"]
    blocker: str = ""
    threads: int = 1
    link_rate: int = 0
    rate_limit: int = 0


class CompressionChoice(NamedTuple):
    """The decision.

    :param mib_per_second: the lowest rate to expect for the memory, counted before compression; 0
        if the memory is not compressed.
    :param reason: why the memory is compressed, or why compression is wanted but impossible.
    """

    mib_per_second: int = 0
    reason: str = ""


def choose_compression(inputs: CompressionInputs) -> CompressionChoice:
    """Decide on compression."""
    compression_rate = max(1, inputs.threads) * THREAD_MIB_PER_SECOND
    rate = min(filter(None, (inputs.link_rate, inputs.rate_limit, compression_rate)))
    if inputs.setting == "always":
        reason = 'migration.compression is "always"'
    elif inputs.setting == "never" or rate == compression_rate:
        return CompressionChoice()
    elif rate == inputs.rate_limit:
        reason = f"the rate is limited to {rate} MiB/s"
    else:
        reason = f"the link carries about {rate} MiB/s"
    return (
        CompressionChoice(0, inputs.blocker) if inputs.blocker else CompressionChoice(rate, reason)
    )


def needs_link_rate(inputs: CompressionInputs) -> bool:
    """Return whether to measure the link.

    The rate decides on compression, and also bounds the rate that the switchover assumes. A limit
    below the rate of one thread makes the burst unwelcome, and is trusted to fit the link.
    """
    is_possible = inputs.setting != "never" and not inputs.blocker
    return is_possible and not 0 < inputs.rate_limit < THREAD_MIB_PER_SECOND


def compression_blocker(state: ClusterState, source: str, target: str, guest_qemu: int) -> str:
    """Return why the QEMU of a node or of the guest rules out compression, or ''.

    :param guest_qemu: the major version of the guest's QEMU process.
    """
    for name in (source, target):
        node = state.nodes.get(name)
        if node is None or qemu_major_version(node) < _QEMU_VERSION_MIN:
            return f"node {name} has no QEMU 10.0, which compression needs"
    if guest_qemu < _QEMU_VERSION_MIN:
        return f"the guest still runs in QEMU {guest_qemu}, and compression needs QEMU 10.0"
    return ""


def retry_blocker(migration: OperationRecord) -> str:
    """Return why a repeated attempt must not compress, or ''.

    Only a failed attempt reveals a libvirt or a QEMU that lacks zstd.
    """
    previous = migration.data_path
    if migration.attempts and previous is not UNSET and previous.compression:
        return "an attempt with compression failed"
    return ""
