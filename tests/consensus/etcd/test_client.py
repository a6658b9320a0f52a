"""The etcd client measures how long etcd has not responded."""

from __future__ import annotations

import socket

import pytest

from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.errors import UncertainOutcome


async def test_a_failed_lease_renewal_counts_as_an_outage() -> None:
    with socket.socket() as reserved:  # bound but not listening, so connections are refused
        reserved.bind(("127.0.0.1", 0))
        access = ClientConfig(endpoints=(f"http://127.0.0.1:{reserved.getsockname()[1]}",))
        client = EtcdClient(access, outage_seconds=0)
        try:
            with pytest.raises(UncertainOutcome):
                await client.renew_lease(1)
            assert client.failing_seconds > 0
            assert client.outage
        finally:
            await client.close()
