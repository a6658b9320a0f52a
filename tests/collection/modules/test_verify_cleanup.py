"""The cleanup script of the role verify deletes the role's resources, and nothing else."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.collection.conftest import ROOT
from tests.collection.modules.conftest import SMALL, Task
from tests.support.programs.daemon import DaemonProcess

SCRIPT = ROOT / "ansible_collections/blixard/core/roles/verify/files/cleanup.py"
RUN = "blixard-verify-0123abcd"
LABEL = {"blixard-verify": "true"}


@pytest.mark.slow
def test_a_vm_needs_the_name_and_the_label_to_be_deleted(daemon: DaemonProcess, task: Task) -> None:
    kept = {f"{RUN}-2": {}, "blixard-verify-clone": LABEL}
    task("backup", state="initialized")
    # Other test files share the daemon and its store.
    earlier = {backup["name"] for backup in task("backup_info")["backups"]}
    for name, labels in {f"{RUN}-1": LABEL, **kept}.items():
        task("vm", name=name, labels=labels, state="started", **SMALL)
        task("backup", name=name)
    for name in (RUN, "blixard-verify"):
        task("network", name=name)

    subprocess.run([sys.executable, SCRIPT, daemon.run_dir / "api.sock"], check=True)

    assert {vm["spec"]["name"] for vm in task("vm_info")["vms"]} == set(kept)
    assert {backup["name"] for backup in task("backup_info")["backups"]} == {*kept, *earlier}
    networks = task("network_info")["networks"]
    assert [network["name"] for network in networks if network["spec"]] == ["blixard-verify"]
