"""The cleanup of Molecule runs. tests/system/e2e/test_everyday_playbooks.py runs Molecule."""

from __future__ import annotations

import hashlib
from functools import partial
from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.filter.molecule_vms import molecule_vms
from tests.collection.conftest import ROOT, Play
from tests.collection.modules.conftest import SMALL, Task, names
from tests.support.programs.daemon import DaemonProcess

PLAYBOOKS = ROOT / "ansible_collections/blixard/core/playbooks"
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA /my role"
OWN_RUN, OTHER_RUN = "r" + hashlib.sha256(KEY.encode()).hexdigest()[:9], "r012345678"


def test_platforms_with_similar_names_get_distinct_valid_names() -> None:
    platforms = [{"name": "Ubuntu 24.04", "groups": ["web"]}, {"name": "ubuntu_24_04"}]
    vms = molecule_vms(platforms, OTHER_RUN, KEY)
    assert [vm["name"] for vm in vms] == [f"ubuntu-24-04-mol-{OTHER_RUN}-{n}" for n in (1, 2)]
    assert "groups" not in vms[0]


@pytest.mark.slow
def test_destroy_and_prune_delete_only_their_runs(
    daemon: DaemonProcess, task: Task, play: Play, tmp_path: Path
) -> None:
    def run(playbook: str, *variables: str) -> str:
        arguments = [f"--extra-vars={variable}" for variable in variables]
        return play(PLAYBOOKS / playbook, *arguments, BLIXARD_ENDPOINT=daemon.endpoint).stdout

    def resources() -> set[str]:
        listed = task("volume_info")["volumes"] + task("deleted_vm_info")["deleted_vms"]
        return {*names(task), *(item["name"] for item in listed)}

    task("vm", name="renamed", labels={"molecule": OWN_RUN}, **SMALL)
    unrelated = resources()
    platform = {"name": "web", "nics": [], "disks": [{"volume": "data", "size": "1MiB"}], **SMALL}
    for run_id in (OWN_RUN, OTHER_RUN):
        task("vms", vms=molecule_vms([platform], run_id, KEY), defaults={"state": "started"})
    (tmp_path / "blixard_key.pub").write_text(f"{KEY}\n")
    directories = f"molecule_ephemeral_directory={tmp_path} molecule_instance_config={tmp_path}/i"
    destroy = partial(run, "molecule_destroy.yml", directories)
    prune = partial(run, "molecule_prune.yml")

    task("vm_retention", keep="1d")
    try:
        assert "Give this job its own directory" in destroy("molecule_scenario_directory=/other")
        assert "failed=0" in destroy("molecule_scenario_directory='/my role'")
        assert "must be a number" in prune("blixard_molecule_max_hours=6h")
        assert "failed=0" in prune()
        check = (PLAYBOOKS / "molecule_prune.yml", "--check", "-eblixard_molecule_max_hours=0")
        planned = play(*check, BLIXARD_ENDPOINT=daemon.endpoint).stdout
        assert f"volume data-mol-{OTHER_RUN}-1 would be removed" in planned
        assert resources() - unrelated == {f"{name}-mol-{OTHER_RUN}-1" for name in ("web", "data")}
        assert "failed=0" in prune("blixard_molecule_max_hours=0")
        assert resources() == unrelated
    finally:
        task("vm_retention", keep="0")
