"""Chooses the data path of a migration attempt, and connects the source to the target.

A live migration uses QEMU's native TLS where that is possible and safe. Otherwise the data goes
through a tunnel that Blixard opens between the two nodes. The tunnel is opened in both cases,
because it also carries the heartbeat between the two nodes.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import NamedTuple

from msgspec.structs import replace

from blixard.hypervisor.contract.migration import NativeEndpoint
from blixard.hypervisor.contract.native_tls import (
    BUSY_SECONDS,
    NATIVE_FIELD,
    OutgoingAttempt,
    ProbeOffer,
    unavailable_error,
)
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import DataPath, DataPathChoice, OperationRecord
from blixard.reconcile.migration.ports import MigrationPorts, TargetOffer, decode, encode
from blixard.scheduler.migration.data_path import (
    channels_blocker,
    guest_blocker,
    limit_channels,
    tunnel_reason,
)


class Connection(NamedTuple):
    """An open connection to the target. `native` is None if the data goes through the tunnel."""

    offer: TargetOffer
    tunnel: Tunnel
    native: NativeEndpoint | None


async def probe_native(ports: MigrationPorts, uuid: str, target: str) -> OutgoingAttempt:
    """Check that the guest, both nodes and the network between them allow native TLS.

    :raises BlixardError: with the reason why the tunnel must be used.
    """
    native = ports.require_native_tls()
    native.check_ready()
    reason = channels_blocker(ports.vms.state(), ports.vms.node, target)
    reason = reason or guest_blocker(await ports.migration_backend.guest_qemu_version(uuid))
    if reason:
        raise unavailable_error(reason)
    try:
        reply = await ports.call_peer(target, r.ProbeMigrationRequest())
        assert isinstance(reply, r.ProbeMigrationReply)
        return await native.probe(target, decode(reply.offer, ProbeOffer))
    except BlixardError as error:
        if error.field == NATIVE_FIELD:
            raise
        raise unavailable_error(f"the probe of node {target} failed: {error.message}") from error


async def connect(
    ports: MigrationPorts,
    operation: OperationRecord,
    stack: AsyncExitStack,
    on_chosen: Callable[[DataPathChoice], None],
) -> Connection:
    """Ask the target to admit the guest, and open the connection until `stack` is closed.

    :raises BlixardError: if this attempt cannot continue on any path.
    """
    negotiated = None
    if not (reason := tunnel_reason(ports.vms.state(), operation)):
        try:
            negotiated = await _negotiate_native(ports, operation, stack)
        except BlixardError as error:
            if error.field != NATIVE_FIELD:
                raise
            reason = error.message
    attempt, offer = negotiated or (None, await _request_offer(ports, operation))
    on_chosen(DataPathChoice(path=DataPath.TUNNEL if reason else DataPath.NATIVE, reason=reason))
    tunnel = await ports.tunnels.open(offer.tunnel, offer.sockets)
    stack.push_async_callback(tunnel.close)
    if attempt is None:
        return Connection(offer, tunnel, None)
    if offer.native is None:
        raise unavailable_error(f"node {operation.target} offered no certificate for native TLS")
    endpoint = await attempt.start(offer.native, tunnel)
    channels = limit_channels(endpoint.channels, ports.bandwidth_limit(operation))
    return Connection(offer, tunnel, replace(endpoint, channels=channels))


async def _negotiate_native(
    ports: MigrationPorts, operation: OperationRecord, stack: AsyncExitStack
) -> tuple[OutgoingAttempt, TargetOffer]:
    attempt = await probe_native(ports, operation.vm, operation.target)
    stack.push_async_callback(attempt.close)
    try:
        # An attempt must lock the TLS certificate directory on both hosts. Locking the directories
        # in the order of the nodes' names prevents a deadlock between migrations in opposite
        # directions.
        if operation.source < operation.target:
            await attempt.lock()
        deadline = time.monotonic() + BUSY_SECONDS
        while True:
            try:
                return attempt, await _request_offer(ports, operation, encode(attempt.request))
            except BlixardError as error:
                # Retry without a pause, because the target has already waited before it reported
                # that it is busy.
                is_busy = (error.field, error.code) == (NATIVE_FIELD, Code.CONFLICT)
                if not is_busy or time.monotonic() >= deadline:
                    raise
    except BlixardError:
        await attempt.close()
        raise


async def _request_offer(
    ports: MigrationPorts, operation: OperationRecord, native_request: bytes = b""
) -> TargetOffer:
    request = r.AdmitMigrationRequest(id=operation.id, native_tls=native_request)
    reply = await ports.call_peer(operation.target, request)
    assert isinstance(reply, r.AdmitMigrationReply)
    return decode(reply.offer, TargetOffer)
