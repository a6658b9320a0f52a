"""An exported playbook and a support archive, with the real Ansible and tokens over HTTPS."""

from __future__ import annotations

import re
import tarfile
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.collection.conftest import Play
from tests.collection.modules.conftest import SMALL, result_of
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess, scratch_directory

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        process = DaemonProcess(root, settings={"backup.stores": f"nas={root}/nas"})
        with closing(process):
            process.start()
            yield process


def token_environment(daemon: DaemonProcess, name: str, role: str, *tenants: str) -> dict[str, str]:
    token = result_of(
        "token", name=name, role=role, tenants=list(tenants) or None, endpoint=daemon.endpoint
    )
    return {
        "BLIXARD_ENDPOINT": daemon.https_endpoint,
        "BLIXARD_CA_FILE": str(daemon.ca_file),
        "BLIXARD_TOKEN": token["secret"],
        "ANSIBLE_STDOUT_CALLBACK": "default",
    }


def test_an_operator_of_a_tenant_exports_and_rebuilds_its_resources(
    daemon: DaemonProcess, play: Play, tmp_path: Path
) -> None:
    task = partial(result_of, endpoint=daemon.endpoint)
    disk, playbook = tmp_path / "tiny.raw", tmp_path / "site.yml"
    disk.write_bytes(bytes(2**20))
    task("image", name="tiny", tenant="shared", path=str(disk))
    for name in ("shop", "rival"):
        owned = partial(task, name=name, tenant=name)
        owned("image", path=str(disk), pinned=["all"], replicas=1)
        owned("network")
        owned("security_group", ingress=[{"group": name}])
        devices = {"nics": [{"network": name}], "disks": [{"volume": name, "size": 1}]}
        owned("vm", security_groups=[name], **devices, **SMALL)
        owned("volume", deletion_protection=True)
        owned("backup_schedule", all=True, every="6h", paused=True)
        task("quota", tenant=name, vms=1)
    environment = token_environment(daemon, "shop", "operator", "shop")
    exported = run_command("export", **environment)
    assert exported.returncode == 0 and "rival" not in exported.stdout + exported.stderr
    playbook.write_text(exported.stdout)

    task("vm", name="shop", state="absent")
    task("security_group", name="shop", state="absent")
    done = play(playbook, **environment)
    assert re.search(r"changed=2 .* failed=0", done.stdout), done.stdout + done.stderr
    assert run_command("export", **environment).stdout == exported.stdout


def test_only_an_admin_without_tenants_saves_a_support_archive(
    daemon: DaemonProcess, play: Play, tmp_path: Path
) -> None:
    dest = tmp_path / "support.tar.gz"
    tasks = [{"blixard.core.blixard_support": {"dest": str(dest)}}]
    save = partial(play, tasks, "--inventory=localhost,", "--connection=local")
    denied = save(**token_environment(daemon, "lead", "admin", "shop"))
    assert "permission_denied" in denied.stdout and not dest.exists()
    done = save(**token_environment(daemon, "root", "admin"))
    assert re.search(r"changed=1 .* failed=0", done.stdout), done.stdout + done.stderr
    with tarfile.open(dest) as archive:
        assert any(name.endswith("/doctor.txt") for name in archive.getnames())
