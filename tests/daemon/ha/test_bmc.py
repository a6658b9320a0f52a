"""A real daemon stores, checks and removes a BMC, and never reveals its password."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from tests.conftest import Daemons
from tests.support.clusters.redfish import (
    PASSWORD,
    USERNAME,
    Fault,
    HostPower,
    RedfishEmulator,
    system_uuid,
)
from tests.support.programs.command import run_command

pytestmark = pytest.mark.slow


def test_bmc_is_set_checked_and_removed(daemons: Daemons, tmp_path: Path) -> None:
    daemon = daemons(settings={"node.hardware_id": system_uuid("n1"), "log.level": "debug"})
    daemon.start()
    power = HostPower(is_on=lambda: True, power_off=lambda: None)
    with RedfishEmulator("127.0.0.1", {"n1": power}) as bmcs, Client(daemon.endpoint) as client:
        settings, ca_file = bmcs.settings("n1"), tmp_path / "bmc.pem"
        ca_file.write_text(settings.ca_certificate)
        result = run_command(
            *("node", "bmc", "set", "n1", "--address", "127.0.0.1", "--port", str(settings.port)),
            *("--username", USERNAME, "--password-file", "-", "--bmc-ca-file", str(ca_file)),
            *("--system-uri", settings.system_uri, "-o", "json"),
            given=f"{PASSWORD}\n",
            BLIXARD_ENDPOINT=daemon.endpoint,
        )
        assert result.returncode == 0, result.stdout + result.stderr
        assert json.loads(result.stdout)["hardware_id"] == system_uuid("n1")

        assert not client.set_node_bmc("n1", settings, password=PASSWORD).changed
        planned = client.set_node_bmc("n1", settings, password="another", dry_run=True)
        assert (planned.changed, planned.password_changed) == (True, True)
        assert client.set_node_bmc("n1", replace(settings, power_off=True), dry_run=True).changed
        with pytest.raises(BlixardError, match="password: missing"):
            client.set_node_bmc("n1", replace(settings, address="127.0.0.2"), dry_run=True)
        assert [bmc.state for bmc in client.node_bmcs()] == ["verified"]

        bmcs.fault = Fault.OTHER_HOST
        assert client.check_node_bmc("n1").state == "mismatch"
        assert (client.delete_node_bmc("n1"), client.delete_node_bmc("n1")) == (True, False)
        audit = [(event.method, *event.fields) for event in client.audit_events()]

    assert ("NodeService/SetNodeBmc", "agent=redfish", "address=127.0.0.1", "password") in audit
    assert ("report_bmc_check", "state=mismatch") in audit
    daemon.stop()
    files = [path for path in daemon.root.rglob("*") if path.is_file()]
    assert daemon.log_path in files
    assert [path for path in files if b"#password" in path.read_bytes()] == []
