"""Decides when a VM streams its image, and switches its root disk once the image has arrived.

A streaming VM runs while its node is still fetching the image, and reads that image from an NBD
export. The callers hold the VM's lock.
"""

from __future__ import annotations

import time

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import BlixardError
from blixard.model.image import ImageStreaming
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, SnapshotState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.domain import build_overlay
from blixard.reconcile.vm.plan import is_disk_too_small
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes
from blixard.state.images.witnesses import is_confirmed
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import root_disk

_log = structlog.get_logger(__name__)

SWITCH_RETRY_SECONDS = 10.0


def may_stream(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a VM that has no root disk yet may start before its image is local. Pure."""
    if vm.location.is_shared:  # Another node could not take over in the middle of the switch.
        return False
    setting = vm.spec.image_streaming
    if setting is ImageStreaming.DISABLED or (
        setting is ImageStreaming.INHERIT and not state.image_rules.streaming
    ):
        return False
    records, node = records_with_sha256(state, vm.image_sha256), state.nodes.get(vm.node)
    # Each streamed chunk is verified against a manifest (the image's list of chunk hashes).
    # Streaming therefore needs a manifest that several nodes have confirmed. As an exception, an
    # unconfirmed manifest is accepted if it comes from the VM's own image record and no other
    # record has a different manifest. That is safe, because the guest already trusts the node that
    # imported its image.
    manifests = {str(image.manifest) for image in records if image.manifest}
    own_record = state.images.get(vm.image)
    can_verify = any(is_confirmed(records, manifest) for manifest in manifests) or (
        own_record is not None and manifests == {own_record.manifest}
    )
    can_fetch = node is not None and node.shares_images and bool(source_nodes(records) - {vm.node})
    return can_verify and can_fetch


async def uses_streaming(
    ports: ReconcilePorts, record: VmRecord, observed: Observation | None
) -> bool:
    """Return whether the VM's next definition reads the image over NBD.

    Only a new root disk begins to stream. The later switch to the local image copies the overlay,
    which is slow for a large disk and would drop its snapshots and dirty bitmaps.
    """
    if record.live_copy or (observed is not None and not observed.streaming):
        return False
    if not capabilities_of(ports.state(), record.location.pool).image_streaming:
        return False
    files = ports.pools.paths.files(record)
    if await in_thread(files.streaming_disk.exists):
        return True
    return (
        may_stream(ports.state(), record)
        and not await in_thread(files.disk.exists)
        and not await ports.images.is_stored(record.image_sha256)
    )


async def switch_if_stored(ports: ReconcilePorts, record: VmRecord, observed: Observation) -> bool:
    """Continue to switch a streaming VM's disk to the local image, if the image has arrived.

    Return True once the switch is complete.

    A failure is only shown in the VM's status, because the guest can keep running on the export.
    """
    # Do not switch during a restore from a backup. The record then names the image of the restored
    # disk, which may differ from the image that the current disk streams.
    if not observed.streaming or vm_activities.has_effect(record, Effect.DISCARDS_DISKS):
        return False
    stream = ports.streams.ensure(record)
    if time.monotonic() < stream.switch_retry_at:
        return False
    # The saved memory refers to the NBD export, so the disk switches only after the guest starts.
    if observed.saved:
        stream.switch_retry_at = time.monotonic() + SWITCH_RETRY_SECONDS
        return False
    try:
        if not await ports.images.is_stored(record.image_sha256):
            return False
        await ports.pools.require([root_disk(record)])
        await stream.record_trace()
        async with ports.images.hold(record.image_sha256) as image:
            is_done = await ports.backend.end_streaming(
                record.uuid,
                build_overlay(record, ports.pools.paths.files(record), image),
                resume_after_error=record.power is not Power.PAUSED,
            )
    except BlixardError as error:
        _log.warning("failed to switch to the local image", vm=record.name, error=str(error))
        stream.switch_error = error.message
        stream.switch_retry_at = time.monotonic() + SWITCH_RETRY_SECONDS
        return False
    stream.switch_error = ""
    if is_done:
        _log.info("switched to the local image", vm=record.name, image=record.image)
    return is_done


def streaming_message(ports: ReconcilePorts, record: VmRecord, observed: Observation) -> str:
    """Return a streaming VM's status message, which names the work that waits for the image."""
    waiting = [
        f"snapshot {snapshot.name}"
        for snapshot in record.kept_snapshots
        if snapshot.state is SnapshotState.CREATING
    ]
    if is_disk_too_small(record, observed):
        waiting.append("growing the disk")
    if record.spec.protect.copies:
        waiting.append("replication")
    message = ports.streams.ensure(record).message
    return f"{message}; waiting for the image: {', '.join(waiting)}" if waiting else message
