"""The CLI, the Python client and the collection of released versions work with the current daemon.

They run with the current third-party packages, so these tests cover only the protocol.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.programs.released_versions import extract_version
from tests.support.programs.short_intervals import SHORT_INTERVALS
from tests.support.vm.installer import installer_iso
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.version import (
    RELEASES,
    V0_5,
    V0_10,
    run_with,
    run_workload,
    run_workload_0_10,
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
BACKUP_PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Backup, blixard.core.blixard_backup: {name: web, max_age: 1d}}
    - {name: List, blixard.core.blixard_backup_info: {name: web}, register: listed}
    - {name: Check, ansible.builtin.assert: {that: "listed.backups | length > 0"}}
    - {name: Quota, blixard.core.blixard_quota: {tenant: acme}}
"""


# A change that breaks a release in between nearly always breaks the oldest or the newest too.
_BETWEEN = [pytest.param(release, marks=pytest.mark.long) for release in RELEASES[1:-1]]


@pytest.fixture(
    scope="module",
    params=[RELEASES[0], *_BETWEEN, RELEASES[-1]],
    ids=lambda release: release.version,
)
def old_version(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The package and the collection of a released version."""
    directory = tmp_path_factory.mktemp("earlier") / request.param.version
    return extract_version(request.param.commit, directory, "blixard", "ansible_collections")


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


def test_client_cli_and_collection_of_0_10_manage_backups(daemons: Daemons, tmp_path: Path) -> None:
    old_version = extract_version(
        V0_10.commit, tmp_path / "earlier", "blixard", "ansible_collections"
    )
    (tmp_path / "nas").mkdir()
    daemon = daemons(settings={"backup.stores": f"nas={tmp_path}/nas"})
    daemon.start()
    run_workload(old_version, "fill", daemon.endpoint, str(tmp_path))
    run_workload_0_10(old_version, "back-up", daemon.endpoint, str(daemon.data_dir))
    run_workload_0_10(old_version, "restore", daemon.endpoint)
    replies, current = (
        json.loads(run_workload_0_10(program, "look", daemon.endpoint))
        for program in (old_version, ROOT)
    )
    assert [backup["name"] for backup in replies["backups"]] == ["web", "web", "off"]
    assert list(differences(replies, current)) == []
    for args, expected in (
        ("vm backup list", "web"),
        ("vm backup stores", "nas"),
        ("vm backup schedule list", "weekly"),
        ("vm backup restore off --name copy", "copy"),
        ("node list", "n1"),
    ):
        command = ("-m", "blixard.cli", *args.split())
        assert expected in run_with(old_version, *command, BLIXARD_ENDPOINT=daemon.endpoint)
    assert "changed=0 unreachable=0 failed=0" in run_playbook(
        old_version, daemon, tmp_path, BACKUP_PLAY
    )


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


def test_clients_of_0_5_accept_keepalives_gzip_and_newer_statuses(
    daemons: Daemons, tmp_path: Path
) -> None:
    """Version 0.5.0 predates all three."""
    old_version = extract_version(
        V0_5.commit, tmp_path / "earlier", "blixard", "ansible_collections"
    )
    limits = {"limits.calls_per_second": "5", "limits.calls_at_once": "1"}
    daemon = daemons(
        settings={**limits, "transport.http.max_body_size": "8192"}, prelude=SHORT_INTERVALS
    )
    daemon.start()
    (tmp_path / "disk").write_bytes(b"boot")
    with Client(daemon.endpoint) as client:
        client.upload_image(tmp_path / "disk", "disk", "1")
        spec = VmSpec(name="web", image="disk", labels=dict.fromkeys("abcde", "x" * 1000))
        client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm("web", [WaitCondition.RUNNING])
        token = client.create_token("old", Role.OPERATOR)
    program = str(Path(__file__).with_name("transport_probe.py"))
    endpoints = (daemon.https_endpoint, daemon.grpc_tls_endpoint)
    output = run_with(old_version, program, *endpoints, daemon.ca_file, token)
    assert json.loads(output) == {
        "labels": [5000, 5000],
        "keepalive": ["", "", []],
        "rate limited": [["resource_exhausted", True]] * 2,
        "too long": ["resource_exhausted"] * 2,
    }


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


def test_released_cli_lists_an_iso_and_a_vm_without_an_image(
    old_version: Path, daemon: DaemonProcess, tmp_path: Path
) -> None:
    (tmp_path / "setup.iso").write_bytes(installer_iso(b""))
    with Client(daemon.endpoint) as client:
        client.upload_image(tmp_path / "setup.iso", "setup", "1")
        client.create_vm(
            VmSpec(name="desk", cdrom="setup", disk_mib=8, boot_order=("cdrom",), cpu_model="host")
        )
    for noun, name in (("vm", "desk"), ("image", "setup")):
        command = ("-m", "blixard.cli", noun, "list")
        assert name in run_with(old_version, *command, BLIXARD_ENDPOINT=daemon.endpoint)


def test_released_collection_works(
    old_version: Path, daemon: DaemonProcess, tmp_path: Path
) -> None:
    (tmp_path / "disk.raw").write_bytes(b"boot" * 2**14)
    for playbook, changed in ((PLAY, 3), (PLAY, 0), (CLEANUP_PLAY, 5)):
        assert f"changed={changed} unreachable=0 failed=0" in run_playbook(
            old_version, daemon, tmp_path, playbook
        )
