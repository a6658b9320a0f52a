"""A token applies on the Unix sockets of a real daemon."""

from __future__ import annotations

import pytest

from blixard.client.blocking import Client
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.support.programs.daemon import DaemonProcess


def test_a_call_has_only_the_rights_of_its_token(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as admin:
        admin.create_volume("data", 1)
        viewer = admin.create_token("watcher", Role.VIEWER, tenants=["acme"])
        metrics = admin.create_token("scraper", Role.METRICS)
        for endpoint in (daemon.endpoint, daemon.grpc_endpoint):
            with Client(endpoint, token=viewer) as client:
                assert not client.volumes()
                with pytest.raises(BlixardError, match="token:watcher"):
                    client.delete_volume("data")
            with (
                Client(endpoint, token=metrics) as client,
                pytest.raises(BlixardError, match="token:scraper"),
            ):
                client.delete_volume("data")
            with Client(endpoint, token="stale") as client, pytest.raises(BlixardError) as caught:
                client.delete_volume("data")
            assert caught.value.code is Code.UNAUTHENTICATED
        assert admin.volume("data").size_mib == 1
        operator = admin.create_token("ci", Role.OPERATOR)
        for number, endpoint in enumerate((daemon.endpoint, daemon.grpc_endpoint)):
            with Client(endpoint, token=operator) as client:
                client.create_volume(f"new{number}", 1)
        audited = {event.resource for event in admin.audit_events(principal="token:ci")}
        assert audited == {"volume/new0", "volume/new1"}
