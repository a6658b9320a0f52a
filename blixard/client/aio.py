"""Defines the asynchronous client, which offers each public API method as a typed coroutine."""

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
from blixard.client.calls.bmcs import BmcCalls
from blixard.client.calls.cluster import ClusterCalls
from blixard.client.calls.deleted_vms import DeletedVmCalls
from blixard.client.calls.devices import DeviceCalls
from blixard.client.calls.guests import GuestCalls
from blixard.client.calls.ha import HaCalls
from blixard.client.calls.image_copies import ImageCopyCalls
from blixard.client.calls.images import ImageCalls
from blixard.client.calls.lost_disks import LostDiskCalls
from blixard.client.calls.maintenance import MaintenanceCalls
from blixard.client.calls.members import MemberCalls
from blixard.client.calls.networks import NetworkCalls
from blixard.client.calls.nodes import NodeCalls
from blixard.client.calls.notifications import NotificationCalls
from blixard.client.calls.offsite import OffsiteCalls
from blixard.client.calls.operations import OperationCalls
from blixard.client.calls.pools import PoolCalls
from blixard.client.calls.restore_pause import RestorePauseCalls
from blixard.client.calls.schedules import ScheduleCalls
from blixard.client.calls.security_groups import SecurityGroupCalls
from blixard.client.calls.sessions import SessionCalls
from blixard.client.calls.snapshots import SnapshotCalls
from blixard.client.calls.unused_data import UnusedDataCalls
from blixard.client.calls.usage import UsageCalls
from blixard.client.calls.vm_backups import VmBackupCalls
from blixard.client.calls.vm_copies import VmCopyCalls
from blixard.client.calls.vm_recovery import VmRecoveryCalls
from blixard.client.calls.vms import VmCalls
from blixard.client.calls.volumes import VolumeCalls
from blixard.client.calls.watch import WatchCalls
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
    DeletedVmCalls,
    MaintenanceCalls,
    RestorePauseCalls,
    LostDiskCalls,
    UnusedDataCalls,
    VmRecoveryCalls,
    HaCalls,
    NodeCalls,
    UsageCalls,
    BmcCalls,
    NotificationCalls,
    SnapshotCalls,
    ImageCalls,
    ImageCopyCalls,
    PoolCalls,
    VolumeCalls,
    NetworkCalls,
    SecurityGroupCalls,
    DeviceCalls,
    AccessCalls,
    SessionCalls,
    ScheduleCalls,
    OffsiteCalls,
    MemberCalls,
    ClusterCalls,
    WatchCalls,
):
    """An asynchronous client for one cluster. Use it on one event loop, as a context manager.

    Calls raise only BlixardError. A call that changes the cluster is executed once, even if the
    client has to retry it.

    :param endpoint: ``unix:///PATH``, ``https://HOST:PORT``, ``grpc://HOST:PORT``,
        ``grpc+unix:///PATH`` or ``ssh://USER@HOST``. Give several, separated by commas or as a
        sequence, to fail over when an endpoint is unreachable. ``dns:NAME`` discovers endpoints in
        DNS, and ``mdns:`` on the local network.
    :param token: the API token. TLS endpoints need it, and it applies on every endpoint.
    :param ca_file: PEM file with the cluster's CA certificate; empty uses the system's trust store.
    :param cert_file: PEM file with a client certificate and its key. Replaces the token for https.
    :param caller: the client's name in the audit log, such as ``AWX job 42``.
    :param members: whether to ask a responding node for the other members' addresses. The client
        then keeps working even if every address in `endpoint` fails. The client does not ask over a
        Unix socket.
    :param timeout: the default time limit of a call, in seconds. Uploads, streams and imports have
        no time limit.
    :param wire: a transport to use for all calls, instead of connecting to `endpoint`.
    :param on_warning: called with each warning in a reply, for example about a setting that was
        applied but is unlikely to work in the guest. By default, warnings go to the logger
        ``blixard.client``.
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
        # If `wire` is given, it serves every address, so no other transport is opened or imported.
        self._endpoints = Failover(
            addresses, lambda address: wire or open_wire(address, credentials), ask_members=members
        )
        super().__init__(
            Caller(wire or self._endpoints, retry or RetryPolicy()),
            timeout=timeout,
            on_warning=on_warning,
        )

    @classmethod
    def from_environment(cls, *, timeout: float = 120.0) -> Self:
        """Create a client from the ``BLIXARD_*`` environment variables."""
        return cls(timeout=timeout, **from_environment(os.environ))

    @property
    def addresses(self) -> Sequence[Address]:
        """The endpoints in the order in which they are tried, most recent responder first."""
        return self._endpoints.addresses

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exc: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._caller.close()
