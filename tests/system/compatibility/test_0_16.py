"""The current daemon uses the resources that version 0.16.0 has added."""

from __future__ import annotations

import json

import pytest

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.vm import WaitCondition
from tests.conftest import Daemons
from tests.system.compatibility.test_data import differences, start_on_release_data
from tests.system.compatibility.version import V0_16
from tests.system.compatibility.work_0_16 import describe

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_old_deleted_and_protected_vms_are_usable(daemons: Daemons) -> None:
    daemon = start_on_release_data(daemons(), V0_16)
    before = json.loads((daemon.data_dir / "seen-0.16.json").read_text())
    with Client(daemon.endpoint) as client:
        assert list(differences(before, describe(client))) == []
        with pytest.raises(BlixardError, match="protect"):
            client.delete_vm("protected")
        client.undelete_vm("deleted")
        client.start_vm("deleted")
        client.wait_vm("deleted", [WaitCondition.RUNNING], timeout_seconds=600.0)
        assert client.vm("deleted").uuid == before["deleted_vms"][0]["uuid"]
