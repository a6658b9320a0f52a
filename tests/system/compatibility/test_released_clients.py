"""The command, the Python client and the collection of released versions against today's daemon.

They run with today's packages beside them: what is judged is what they say on the wires.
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
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.version import RELEASES, V0_5, V0_10, run_with, worked, worked_0_10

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
    - {name: Judge, ansible.builtin.assert: {that: "it.vms[0].status.state == 'running'"}}
"""
CLEAN = """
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
    - {name: Judge, ansible.builtin.assert: {that: "listed.backups | length > 0"}}
    - {name: Quota, blixard.core.blixard_quota: {tenant: acme}}
"""


@pytest.fixture(scope="module", params=RELEASES, ids=lambda release: release.version)
def earlier(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The package and the collection of a released version."""
    directory = tmp_path_factory.mktemp("earlier") / request.param.version
    return extract_version(request.param.commit, directory, "blixard", "ansible_collections")


def play(earlier: Path, daemon: DaemonProcess, directory: Path, book: str) -> str:
    """Run a playbook with that version's collection; the line of the recap."""
    path = directory / "play.yml"
    path.write_text(book)
    told = run_with(
        earlier,
        str(Path(sys.executable).with_name("ansible-playbook")),
        *("-e", f"disk={directory / 'disk.raw'}", str(path)),
        ANSIBLE_COLLECTIONS_PATH=str(earlier),
        ANSIBLE_HOME=str(directory / "ansible"),
        ANSIBLE_NOCOLOR="1",
        BLIXARD_ENDPOINT=daemon.endpoint,
    )
    return " ".join(told.rstrip().splitlines()[-1].split())


def test_backups_by_the_client_command_and_collection_of_0_10(
    daemons: Daemons, tmp_path: Path
) -> None:
    earlier = extract_version(V0_10.commit, tmp_path / "earlier", "blixard", "ansible_collections")
    (tmp_path / "nas").mkdir()
    daemon = daemons(settings={"backup.stores": f"nas={tmp_path}/nas"})
    daemon.start()
    worked(earlier, "fill", daemon.endpoint, str(tmp_path))
    worked_0_10(earlier, "back-up", daemon.endpoint, str(daemon.data_dir))
    worked_0_10(earlier, "restore", daemon.endpoint)
    seen, today = (
        json.loads(worked_0_10(program, "look", daemon.endpoint)) for program in (earlier, ROOT)
    )
    assert [backup["name"] for backup in seen["backups"]] == ["web", "web", "off"]
    assert list(differences(seen, today)) == []
    for words, expected in (
        ("vm backup list", "web"),
        ("vm backup stores", "nas"),
        ("vm backup schedule list", "weekly"),
        ("vm backup restore off --name copy", "copy"),
        ("node list", "n1"),
    ):
        command = ("-m", "blixard.cli", *words.split())
        assert expected in run_with(earlier, *command, BLIXARD_ENDPOINT=daemon.endpoint)
    assert "changed=0 unreachable=0 failed=0" in play(earlier, daemon, tmp_path, BACKUP_PLAY)


def test_the_python_client(earlier: Path, daemon: DaemonProcess, tmp_path: Path) -> None:
    worked(earlier, "fill", daemon.endpoint, str(tmp_path))
    seen = json.loads(worked(earlier, "look", daemon.endpoint))
    assert [vm["spec"]["name"] for vm in seen["vms"]] == ["off", "web"]
    assert [vm["status"]["state"] for vm in seen["vms"]] == ["stopped", "running"]
    assert (seen["volumes"][0]["attached_to"], seen["audit_holds"]) == ("web", True)
    today = json.loads(worked(ROOT, "look", daemon.endpoint))
    assert list(differences(seen, today)) == []


def test_quiet_streams_gzip_and_newer_statuses(daemons: Daemons, tmp_path: Path) -> None:
    """Version 0.5.0 predates all three."""
    earlier = extract_version(V0_5.commit, tmp_path / "earlier", "blixard", "ansible_collections")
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
    told = run_with(earlier, program, *endpoints, daemon.ca_file, token)
    assert json.loads(told) == {
        "labels": [5000, 5000],
        "quiet": ["", "", []],
        "too often": [["resource_exhausted", True]] * 2,
        "too long": ["resource_exhausted"] * 2,
    }


def test_the_command(earlier: Path, daemon: DaemonProcess, tmp_path: Path) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(b"boot" * 2**14)

    def blixard(*words: str) -> Any:
        told = run_with(earlier, "-m", "blixard.cli", *words, BLIXARD_ENDPOINT=daemon.endpoint)
        return json.loads(told) if "json" in words else told

    blixard("image", "import", str(disk), "--name", "disk", "--version", "1")
    blixard("vm", "create", "web", "--image", "disk:1")
    blixard("vm", "wait", "web")
    assert "web" in blixard("vm", "list")
    assert "disk" in blixard("image", "list")
    for words in (("status",), ("cluster", "status"), ("token", "list"), ("volume", "list")):
        assert blixard(*words)
    blixard("vm", "delete", "web", "--force", "--yes")
    assert "web" not in blixard("vm", "list")


def test_the_collection(earlier: Path, daemon: DaemonProcess, tmp_path: Path) -> None:
    (tmp_path / "disk.raw").write_bytes(b"boot" * 2**14)
    for book, changed in ((PLAY, 3), (PLAY, 0), (CLEAN, 5)):
        assert f"changed={changed} unreachable=0 failed=0" in play(earlier, daemon, tmp_path, book)
