"""Chooses the data path of a migration attempt, and connects the source to the target.

A live migration uses QEMU's native TLS where that is possible and safe. Otherwise the data goes
through a tunnel that Blixard opens between the two nodes. The tunnel is opened in both cases,
because it also carries the heartbeat between the two nodes.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import COMPRESSION, NativeEndpoint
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
from blixard.reconcile.migration.early_probe import EarlyProbe
from blixard.reconcile.migration.ports import MigrationPorts, TargetOffer, decode, encode
from blixard.scheduler.migration.compression import (
    CompressionChoice,
    CompressionInputs,
    choose_compression,
    compression_blocker,
    needs_link_rate,
    retry_blocker,
)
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


class Probed(NamedTuple):
    """The result of a successful probe for native TLS."""

    attempt: OutgoingAttempt
    compression: CompressionChoice

    @property
    def choice(self) -> DataPathChoice:
        """The data path, as the operation records it."""
        return DataPathChoice(
            path=DataPath.NATIVE,
            compression=COMPRESSION if self.compression.mib_per_second else UNSET,
            compression_reason=self.compression.reason or UNSET,
        )


async def probe_native(
    ports: MigrationPorts, uuid: str, target: str, *, mib_per_second: int, blocker: str = ""
) -> Probed:
    """Check that the guest, both nodes and the network allow native TLS, and choose compression.

    :param mib_per_second: the bandwidth limit that was requested for the migration.
    :param blocker: a reason against compression that only the caller knows.
    :raises BlixardError: with the reason why the tunnel must be used.
    """
    native, source = ports.require_native_tls(), ports.vms.node
    native.check_ready()
    if reason := channels_blocker(ports.vms.state(), source, target):
        raise unavailable_error(reason)
    guest_qemu = await ports.migration_backend.guest_qemu_version(uuid)
    if reason := guest_blocker(guest_qemu):
        raise unavailable_error(reason)
    try:
        reply = await ports.call_peer(target, r.ProbeMigrationRequest())
        assert isinstance(reply, r.ProbeMigrationReply)
        offer = decode(reply.offer, ProbeOffer)
        blocker = blocker or compression_blocker(ports.vms.state(), source, target, guest_qemu or 0)
        if not (blocker or offer.compression_threads):
            blocker = f'node {target} has migration.compression = "never"'
        inputs = CompressionInputs(
            setting=ports.compression,
            blocker=blocker,
            threads=min(native.compression_threads, offer.compression_threads),
            rate_limit=ports.bandwidth_limit(mib_per_second),
        )
        attempt = await native.probe(target, offer, measure_link=needs_link_rate(inputs))
    except BlixardError as error:
        if error.field == NATIVE_FIELD:
            raise
        raise unavailable_error(f"the probe of node {target} failed: {error.message}") from error
    compression = choose_compression(inputs._replace(link_rate=attempt.link_rate))
    return Probed(attempt, compression)


def start_early_probe(
    ports: MigrationPorts, operation: OperationRecord, early_probe: EarlyProbe[Probed]
) -> None:
    """On the source, start the probe if the migration is likely to need it soon.

    If other migrations have the same target, this one may be queued. Its probe could then occupy
    ports that another migration is about to use.
    """
    state = ports.vms.state()
    is_alone = all(
        other.ended or other.target != operation.target or other.id == operation.id
        for other in state.operations.values()
    )
    if operation.source == ports.vms.node and is_alone and not tunnel_reason(state, operation):
        early_probe.start(partial(_probe_for, ports, operation))


async def connect(
    ports: MigrationPorts,
    operation: OperationRecord,
    stack: AsyncExitStack,
    on_chosen: Callable[[DataPathChoice], None],
    early_probe: EarlyProbe[Probed],
) -> Connection:
    """Ask the target to admit the guest, and open the connection until `stack` is closed.

    :raises BlixardError: if this attempt cannot continue on any path.
    """
    negotiated = None
    if not (reason := tunnel_reason(ports.vms.state(), operation)):
        try:
            result = await early_probe.result(partial(_probe_for, ports, operation))
            negotiated = result, await _negotiate_native(ports, operation, stack, result.attempt)
        except BlixardError as error:
            if error.field != NATIVE_FIELD:
                raise
            reason = error.message
    probed, offer = negotiated or (None, await _request_offer(ports, operation))
    on_chosen(probed.choice if probed else DataPathChoice(path=DataPath.TUNNEL, reason=reason))
    tunnel = await ports.tunnels.open(offer.tunnel, offer.sockets)
    stack.push_async_callback(tunnel.close)
    if probed is None:
        return Connection(offer, tunnel, None)
    if offer.native is None:
        raise unavailable_error(f"node {operation.target} offered no certificate for native TLS")
    endpoint = await probed.attempt.start(offer.native, tunnel)
    rate, limit = probed.compression.mib_per_second, ports.bandwidth_limit(operation.mib_per_second)
    channels = limit_channels(endpoint.channels, limit, compressed=bool(rate))
    endpoint = replace(endpoint, channels=channels, compressed_mib_per_second=rate)
    return Connection(offer, tunnel, endpoint)


async def _probe_for(ports: MigrationPorts, operation: OperationRecord) -> Probed:
    return await probe_native(
        ports,
        operation.vm,
        operation.target,
        mib_per_second=operation.mib_per_second,
        blocker=retry_blocker(operation),
    )


async def _negotiate_native(
    ports: MigrationPorts,
    operation: OperationRecord,
    stack: AsyncExitStack,
    attempt: OutgoingAttempt,
) -> TargetOffer:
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
                return await _request_offer(ports, operation, encode(attempt.request))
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
