"""The playbook of ``blixard export``, with the real Ansible on two clusters of three daemons."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec import Struct
from msgspec.structs import fields, replace

from blixard.config.settings import Settings
from blixard.consensus.raft.driver import Driver
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.pool import PoolSpec
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import BY_NAME
from blixard.services.playbook.options import spec_options
from blixard.state.cluster import ClusterState
from blixard.state.ha.requirements import fencing_blocker
from tests.collection import test_rolling_migration_live as live
from tests.collection.conftest import ROOT, Play
from tests.collection.export import full_site
from tests.collection.modules.conftest import result_of
from tests.collection.test_rolling_migration_live import Cluster, settings
from tests.support.clusters.busy_machine import DEADLINE_SECONDS, tolerate_load
from tests.support.programs.command import run_command
from tests.support.programs.daemon import scratch_directory

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

CEPH_OPTIONS = {"ceph_data_pool": "data", "ceph_namespace": "team", "ceph_secure": True}
"""The settings that the site omits, because they need a prepared Ceph cluster or host."""
NOT_SETTINGS = {
    "PoolRecord": "id revision reports verified ceph_key",
    "NetworkRecord": "number revision",
    "SecurityGroupRecord": "revision",
    "DeviceClassRecord": "revision",
    "ImageRecord": "holders created_at_ms damaged manifest witnesses source is_iso",
    "VolumeRecord": (
        "uuid node deleting revision created_at_ms report file_location blank_in move left_on"
    ),
    "ScheduleRecord": "author revision since_ms drills_since_ms uuid",
    "PolicyRecord": "changed_at_ms",
    "VmSpec": "user_data",  # stored outside the spec
}
"""The fields that the cluster maintains. The site must use, and the export keep, all others."""
TABLES = "pools networks security_groups device_classes images volumes schedules quotas policies"


@pytest.fixture(autouse=True)
def node_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    def with_label(root: Path, name: str, **options: object) -> Settings:
        created = settings(root, name, **options)
        vm = replace(created.vm, fake_devices=("usb:0529:0001:A1",), fake_cores=4)
        return replace(created, vm=vm, node=replace(created.node, labels={"disk": "ssd"}))

    monkeypatch.setattr(live, "settings", with_label)
    tolerate_load(monkeypatch)
    # The last daemon to stop has no quorum. With the raised limits, that daemon would wait for
    # minutes for a proposal that cannot be committed.
    finish = Driver.finish
    monkeypatch.setattr(Driver, "finish", lambda driver, _: finish(driver, 5.0))


@asynccontextmanager
async def empty_cluster(pools: Path) -> AsyncIterator[Cluster]:
    for name in ("fast", "nfs"):
        shutil.rmtree(pools / name, ignore_errors=True)
        (pools / name).mkdir()
    with scratch_directory() as root:
        cluster = Cluster(root)
        await cluster.start(MemberRole.VOTER)
        try:
            # High availability needs each node's first lease.
            await cluster.until(
                lambda state: not any(fencing_blocker(state, node) for node in live.NAMES)
            )
            await cluster.until(lambda state: len(state.devices) == len(live.NAMES))
            yield cluster
        finally:
            await cluster.stop()


def walk(path: str, value: object) -> Iterator[tuple[str, str, object, bool]]:
    """Yield the path, class and field, value, and whether it is set, of each nested setting."""
    if isinstance(value, tuple):
        for position, item in enumerate(value):
            yield from walk(f"{path}[{position}]", item)
    elif isinstance(value, Struct):
        kind = type(value).__name__
        for field in fields(value):
            if field.name not in NOT_SETTINGS.get(kind, "").split():
                item, defaults = getattr(value, field.name), [field.default, {}]
                if isinstance(value, VmSpec):
                    defaults.append(BY_NAME[field.name].default)
                    if field.name == "isolation":  # Its empty value is its only other value.
                        defaults.remove(field.default)
                yield f"{path}.{field.name}", f"{kind}.{field.name}", item, item not in defaults
                yield from walk(f"{path}.{field.name}", item)


def all_settings(state: ClusterState) -> Iterator[tuple[str, str, object, bool]]:
    yield from walk("rules", (state.placement_rules, state.image_rules))
    for table in TABLES.split():
        for key, record in getattr(state, table).items():
            yield from walk(f"{table}.{key}", record)
    for vm in state.vms.values():
        yield from walk(f"vms.{vm.name}", vm.spec)


def unused_settings(state: ClusterState) -> set[str]:
    found = {(name, is_set) for _, name, _, is_set in all_settings(state)}
    found |= {(f"PoolSpec.{name}", True) for name in CEPH_OPTIONS}
    found.add(("DiskSpec.pool", True))  # The state keeps it in the volume's record.
    return {name for name, _ in found if (name, True) not in found}


def configuration(state: ClusterState) -> dict[str, object]:
    """Return what must be equal in both clusters, without using the export's code."""
    values = {path: value for path, _, value, _ in all_settings(state)}
    for vm in state.vms.values():
        has_user_data = bool(vm.user_data_fingerprint)
        values[f"vms.{vm.name}"] = (vm.owner, vm.power, vm.home, vm.disk_bytes, has_user_data)
    return values | {"retention": state.vm_retention_seconds}


def lint(playbook: Path) -> None:
    programs = Path(sys.executable).parent
    path = f"{programs}:{os.environ['PATH']}"
    done = subprocess.run(
        [programs / "ansible-lint", "--offline", "--strict", "--profile=production", playbook],
        env=os.environ | {"ANSIBLE_COLLECTIONS_PATH": str(ROOT), "PATH": path, "LC_ALL": "C.UTF-8"},
        cwd=playbook.parent,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


async def test_the_export_passes_lint_changes_nothing_and_builds_an_equal_cluster(
    play: Play, tmp_path: Path, rbd_pool: CephConnection
) -> None:
    playbook, variables = tmp_path / "site.yml", full_site.write_sources(tmp_path)
    variables["pool_ceph_ceph_key"] = rbd_pool.key

    def run(endpoint: str, *arguments: str) -> str:
        done = play(
            playbook, *arguments, BLIXARD_ENDPOINT=endpoint, ANSIBLE_STDOUT_CALLBACK="default"
        )
        return done.stdout + done.stderr

    def export(cluster: Cluster) -> dict[str, object]:
        endpoint = cluster.endpoints["node1"]
        for module, options in full_site.tasks(tmp_path, rbd_pool):
            result_of(module, endpoint=endpoint, timeout=DEADLINE_SECONDS, **options)
        assert not unused_settings(cluster.state("node1")), "use these fields in full_site.py"
        imported = cluster.state("node1").newest_image("imported")
        assert imported is not None
        version, file = imported.version, str(tmp_path / "imported")
        result_of("image_export", name="imported", version=version, dest=file, endpoint=endpoint)
        variables[f"image_imported_{version.replace('-', '_')}_path"] = file
        done = run_command("export", BLIXARD_ENDPOINT=endpoint)
        assert (done.returncode, done.stderr) == (0, "")
        assert "correct-horse" not in done.stdout
        assert rbd_pool.key not in done.stdout
        playbook.write_text(done.stdout)
        output = run(endpoint)
        assert re.search(r"changed=0 .* failed=0", output), output
        return configuration(cluster.state("node1"))

    def rebuild(cluster: Cluster) -> dict[str, object]:
        endpoint = cluster.endpoints["node1"]
        output = run(endpoint)
        assert "Set vm_web_1_user_data to create VM web-1" in output, output
        assert re.search(r"changed=0 .* failed=1", output), output
        output = run(endpoint, "--extra-vars", json.dumps(variables))
        assert "failed=0" in output, output
        assert result_of("vm", name="installed", cdrom="", endpoint=endpoint)["changed"]
        user_data = full_site.USER_DATA
        assert not result_of("vm", name="web-1", user_data=user_data, endpoint=endpoint)["changed"]
        assert run_command("export", BLIXARD_ENDPOINT=endpoint).stdout == playbook.read_text()
        return configuration(cluster.state("node1"))

    async with empty_cluster(tmp_path) as cluster:
        original = await asyncio.to_thread(export, cluster)
    async with empty_cluster(tmp_path) as cluster:
        assert await asyncio.to_thread(rebuild, cluster) == original
    await asyncio.to_thread(lint, playbook)


@pytest.mark.long
def test_the_optional_ceph_settings_are_exported() -> None:
    assert spec_options(replace(PoolSpec(), **CEPH_OPTIONS)).items() >= CEPH_OPTIONS.items()
