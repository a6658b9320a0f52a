"""The asynchronous client: every public method as a typed coroutine."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import Self

from blixard.client.address import (
    DEFAULT_ENDPOINT,
    Address,
    Credentials,
    from_environment,
    parse_all,
)
from blixard.client.caller import Caller
from blixard.client.calls.access import AccessCalls
from blixard.client.calls.base import log_warning
from blixard.client.calls.cluster import ClusterCalls
from blixard.client.calls.guests import GuestCalls
from blixard.client.calls.image_copies import ImageCopyCalls
from blixard.client.calls.images import ImageCalls
from blixard.client.calls.members import MemberCalls
from blixard.client.calls.nodes import NodeCalls
from blixard.client.calls.operations import OperationCalls
from blixard.client.calls.schedules import ScheduleCalls
from blixard.client.calls.snapshots import SnapshotCalls
from blixard.client.calls.vm_backups import VmBackupCalls
from blixard.client.calls.vm_copies import VmCopyCalls
from blixard.client.calls.vm_recovery import VmRecoveryCalls
from blixard.client.calls.vms import VmCalls
from blixard.client.calls.volumes import VolumeCalls
from blixard.client.connect import check_searches, open_wire
from blixard.client.failover import Failover
from blixard.client.retry import RetryPolicy
from blixard.transport.endpoint import Endpoint


class AsyncClient(
    VmCalls,
    GuestCalls,
    VmCopyCalls,
    VmBackupCalls,
    OperationCalls,
    VmRecoveryCalls,
    NodeCalls,
    SnapshotCalls,
    ImageCalls,
    ImageCopyCalls,
    VolumeCalls,
    AccessCalls,
    ScheduleCalls,
    MemberCalls,
    ClusterCalls,
):
    """A client of one cluster, for one event loop; an async context manager.

    Every call raises BlixardError alone. Calls that change something are executed once, even
    where the client had to send them again.

    :param endpoint: ``unix:///PATH``, ``https://HOST:PORT``, ``grpc://HOST:PORT``,
        ``grpc+unix:///PATH`` or ``ssh://USER@HOST``; several, with commas between them or as a
        sequence, are asked in turn when one cannot be reached. ``dns:NAME`` finds them in the DNS,
        ``mdns:`` on the LAN.
    :param token: API token, for the TLS endpoints.
    :param ca_file: PEM file of the cluster's CA; empty means the system's store.
    :param cert_file: PEM file with a key and its certificate, for https in place of a token.
    :param caller: what the caller calls itself in the audit log, as in ``AWX job 42``.
    :param members: whether to ask a node that answers for the others, so that the client goes on
        when those of `endpoint` are gone; a Unix socket is never asked.
    :param timeout: seconds that a call may take unless it says otherwise; uploads, streams
        and imports have no end of their own.
    :param on_warning: called with each warning of a reply: what was done all the same, and will
        hardly work in the guest. By default it is logged, by the logger ``blixard.client``.
    """

    def __init__(
        self,
        endpoint: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        token: str = "",
        ca_file: str = "",
        caller: str = "",
        cert_file: str = "",
        timeout: float = 120.0,
        retry: RetryPolicy | None = None,
        members: bool = True,
        wire: Endpoint | None = None,
        on_warning: Callable[[str], None] = log_warning,
    ) -> None:
        credentials = Credentials(token=token, ca_file=ca_file, caller=caller, cert_file=cert_file)
        addresses = parse_all(endpoint)
        check_searches(addresses, credentials)
        self._endpoints = Failover(
            addresses, lambda address: open_wire(address, credentials), ask_members=members
        )
        super().__init__(
            Caller(wire or self._endpoints, retry or RetryPolicy()),
            timeout=timeout,
            on_warning=on_warning,
        )

    @classmethod
    def from_environment(cls, *, timeout: float = 120.0) -> Self:
        """A client of the endpoint that the ``BLIXARD_*`` variables name."""
        return cls(timeout=timeout, **from_environment(os.environ))

    @property
    def addresses(self) -> Sequence[Address]:
        """The endpoints in the order in which they would be asked now: who answered last first."""
        return self._endpoints.addresses

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exc: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._caller.close()
