"""The CLI, the Python client and the collection of the last release work with the current daemon.

They run with the current third-party packages, so these tests cover only the protocol.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Daemons
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility import work_0_17
from tests.system.compatibility.cluster_0_13 import create_storage
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.version import (
    LAST_RELEASE,
    run_with,
    run_workload,
    run_workload_0_10,
    run_workload_0_13,
    run_workload_0_16,
    run_workload_0_17,
    run_workload_0_18,
)

pytestmark = pytest.mark.slow

PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Image, blixard.core.blixard_image: {name: disk, version: "1", path: "{{ disk }}"}}
    - {name: Volume, blixard.core.blixard_volume: {name: data, size: 16MiB}}
    - name: Machine
      blixard.core.blixard_vm:
        name: web
        state: started
        image: disk:1
        vcpus: 2
        user_data: "#!/bin/sh"
        disks: [{volume: data}]
    - {name: Read, blixard.core.blixard_vm_info: {name: web}, register: it}
    - {name: Read images, blixard.core.blixard_image_info: {}}
    - {name: Check, ansible.builtin.assert: {that: "it.vms[0].status.state == 'running'"}}
"""
CLEANUP_PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Off, blixard.core.blixard_vm: {name: web, state: stopped, disks: [], force: true}}
    - {name: Snapshot, blixard.core.blixard_vm_snapshot: {name: web, snapshot: first}}
    - {name: Machine, blixard.core.blixard_vm: {name: web, state: absent}}
    - {name: Volume, blixard.core.blixard_volume: {name: data, state: absent}}
    - {name: Image, blixard.core.blixard_image: {name: disk, version: "1", state: absent}}
"""
RESOURCES_PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Pool, blixard.core.blixard_pool: {name: shared, quotas: {acme: 1GiB}}}
    - {name: Network, blixard.core.blixard_network: {name: front, subnet: 10.30.0.0/24}}
    - name: Security group
      blixard.core.blixard_security_group:
        name: db
        ingress: [{protocol: tcp, ports: "5432", label: role=web}, {protocol: icmp}]
    - {name: Disarm, blixard.core.blixard_ha: {state: disarmed}}
    - {name: Retention, blixard.core.blixard_vm_retention: {keep: 7d}}
    - {name: Undelete, blixard.core.blixard_deleted_vm: {name: deleted, state: undeleted}}
    - {name: Backup, blixard.core.blixard_backup: {name: protected, max_age: 1d}}
    - {name: Class, blixard.core.blixard_device_class: {name: nic, ids: ["8086:10ca"]}}
    - {name: Cancel, blixard.core.blixard_vm_live_copy: {name: restoring, state: cancelled}}
    - {name: Lock, blixard.core.blixard_maintenance_lock: {owner: alice, state: released}}
    - {name: Tenant, blixard.core.blixard_tenant_info: {tenant: sales}}
    - {name: Health, blixard.core.blixard_node_health_info: {name: n1}}
    - {name: Cluster, blixard.core.blixard_cluster_info: {}}
"""
RESOURCE_COMMANDS = {
    "status": "restoring",
    "cluster ha status": "n1",
    "cluster load": "n1",
    "device list": "render",
    "network list": "10.20.0.0/24",
    "operation list": "web",
    "pool list": "shared",
    "security-group show app": "8000-8080",
    "tenant show sales": "transferred",
    "vm backup restore off --name copy": "copy",
    "vm backup schedule list": "weekly",
    "vm recovery-points checked": "damaged",
    "vm show addressed": "192.0.2.5",
}
"""Each command, and a text in its output."""


@pytest.fixture(scope="module")
def old_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The package and the collection of the last release."""
    directory = tmp_path_factory.mktemp("earlier") / LAST_RELEASE.version
    return extract_version(LAST_RELEASE.commit, directory, "blixard", "ansible_collections")


def run_playbook(old_version: Path, daemon: DaemonProcess, directory: Path, playbook: str) -> str:
    """Run a playbook with the old version's collection, and return the recap line."""
    path = directory / "play.yml"
    path.write_text(playbook)
    output = run_with(
        old_version,
        str(Path(sys.executable).with_name("ansible-playbook")),
        *("-e", f"disk={directory / 'disk.raw'}", str(path)),
        ANSIBLE_COLLECTIONS_PATH=str(old_version),
        ANSIBLE_HOME=str(directory / "ansible"),
        ANSIBLE_NOCOLOR="1",
        BLIXARD_ENDPOINT=daemon.endpoint,
    )
    return " ".join(output.rstrip().splitlines()[-1].split())


@pytest.mark.long
def test_released_programs_manage_each_kind_of_resource(
    old_version: Path, daemons: Daemons, tmp_path: Path
) -> None:
    daemon = daemons(settings=work_0_17.SETTINGS)
    daemon.settings |= create_storage(old_version, daemon.root)
    daemon.start()
    endpoint, data_dir = daemon.endpoint, str(daemon.data_dir)
    run_workload(old_version, "fill", endpoint, str(tmp_path))
    run_workload_0_10(old_version, "back-up", endpoint, data_dir)
    for command in ("fill", "back-up"):
        run_workload_0_13(old_version, command, endpoint, str(daemon.root / "pools"))
    run_workload_0_16(old_version, "fill", endpoint)
    run_workload_0_17(old_version, "fill", endpoint, data_dir, str(daemon.root / "nas"))
    run_workload_0_18(old_version, "fill", endpoint, data_dir)
    for run in (
        run_workload_0_10,
        run_workload_0_13,
        run_workload_0_16,
        run_workload_0_17,
        run_workload_0_18,
    ):
        replies = json.loads(run(old_version, "look", daemon.grpc_endpoint))
        assert list(differences(replies, json.loads(run(ROOT, "look", endpoint)))) == []
    for args, expected in RESOURCE_COMMANDS.items():
        command = ("-m", "blixard.cli", *args.split())
        assert expected in run_with(old_version, *command, BLIXARD_ENDPOINT=endpoint), args
    for changed in (10, 0):
        recap = run_playbook(old_version, daemon, tmp_path, RESOURCES_PLAY)
        assert f"changed={changed} unreachable=0 failed=0" in recap


def test_released_python_client_works(
    old_version: Path, daemon: DaemonProcess, tmp_path: Path
) -> None:
    run_workload(old_version, "fill", daemon.endpoint, str(tmp_path))
    replies = json.loads(run_workload(old_version, "look", daemon.endpoint))
    assert [vm["spec"]["name"] for vm in replies["vms"]] == ["off", "web"]
    assert [vm["status"]["state"] for vm in replies["vms"]] == ["stopped", "running"]
    assert (replies["volumes"][0]["attached_to"], replies["audit_holds"]) == ("web", True)
    current = json.loads(run_workload(ROOT, "look", daemon.endpoint))
    assert list(differences(replies, current)) == []


def test_released_cli_works(old_version: Path, daemon: DaemonProcess, tmp_path: Path) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(b"boot" * 2**14)

    def blixard(*args: str) -> Any:
        output = run_with(old_version, "-m", "blixard.cli", *args, BLIXARD_ENDPOINT=daemon.endpoint)
        return json.loads(output) if "json" in args else output

    blixard("image", "import", str(disk), "--name", "disk", "--version", "1")
    blixard("vm", "create", "web", "--image", "disk:1")
    blixard("vm", "wait", "web")
    assert "web" in blixard("vm", "list")
    assert "disk" in blixard("image", "list")
    for args in (("status",), ("cluster", "status"), ("token", "list"), ("volume", "list")):
        assert blixard(*args)
    blixard("vm", "delete", "web", "--force", "--yes")
    assert "web" not in blixard("vm", "list")


def test_released_collection_works(
    old_version: Path, daemon: DaemonProcess, tmp_path: Path
) -> None:
    (tmp_path / "disk.raw").write_bytes(b"boot" * 2**14)
    for playbook, changed in ((PLAY, 3), (PLAY, 0), (CLEANUP_PLAY, 5)):
        assert f"changed={changed} unreachable=0 failed=0" in run_playbook(
            old_version, daemon, tmp_path, playbook
        )
