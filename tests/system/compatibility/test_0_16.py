"""The resources that version 0.16.0 has added: its data, and its client, CLI and collection."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.vm import WaitCondition
from tests.conftest import Daemons
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.cluster_0_13 import create_storage
from tests.system.compatibility.test_data import differences, start_on_release_data
from tests.system.compatibility.test_released_clients import run_playbook
from tests.system.compatibility.version import V0_16, run_with, run_workload, run_workload_0_16
from tests.system.compatibility.work_0_16 import describe

pytestmark = pytest.mark.slow

PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Retention, blixard.core.blixard_vm_retention: {keep: 7d}}
    - {name: Undelete, blixard.core.blixard_deleted_vm: {name: deleted, state: undeleted}}
    - {name: Unprotect, blixard.core.blixard_vm: {name: protected, deletion_protection: false}}
    - {name: Backup, blixard.core.blixard_backup: {name: protected, max_age: 1d}}
    - {name: Cluster, blixard.core.blixard_cluster_info: {}}
"""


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


@pytest.mark.long
def test_client_cli_and_collection_of_0_16_work(daemons: Daemons, tmp_path: Path) -> None:
    old_version = extract_version(
        V0_16.commit, tmp_path / "earlier", "blixard", "ansible_collections"
    )
    daemon = daemons()
    daemon.settings |= create_storage(old_version, daemon.root)
    daemon.start()
    run_workload(old_version, "fill", daemon.endpoint, str(tmp_path))
    run_workload_0_16(old_version, "fill", daemon.endpoint)
    replies = json.loads(run_workload_0_16(old_version, "look", daemon.grpc_endpoint))
    with Client(daemon.endpoint) as client:
        assert list(differences(replies, describe(client))) == []
        client.init_vm_backup_store()
    for args, expected in (
        ("status", "problems"),
        ("vm backup create web", "web"),
        ("vm backup list", "web"),
        ("vm backup restore web --name copy", "copy"),
        ("operation list", "web"),
        ("cluster load", "n1"),
    ):
        command = ("-m", "blixard.cli", *args.split())
        assert expected in run_with(old_version, *command, BLIXARD_ENDPOINT=daemon.endpoint)
    for changed in (4, 0):
        recap = run_playbook(old_version, daemon, tmp_path, PLAY)
        assert f"changed={changed} unreachable=0 failed=0" in recap
