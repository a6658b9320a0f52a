"""The RBD driver on a Ceph with three OSDs: data pools, namespaces, secure mode and full pools."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.ceph import blocklist, probe, secure_mode
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.host.layout import pool_layout
from blixard.hypervisor.storage import rbd_health
from blixard.hypervisor.storage.rbd import RbdDriver
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolRecord
from blixard.model.volume import MIB
from tests.support.storage.ceph import Ceph, ceph_cluster, rbd_pool_spec

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1200)]


class Node:
    """A driver with one pool, and the path of a disk in that pool."""

    def __init__(self, connection: CephConnection) -> None:
        self.pool = PoolRecord(spec=rbd_pool_spec(connection), id=connection.pool_id)
        self.driver = RbdDriver()
        self.driver.use_pools(lambda pool_id: connection)
        self.examine = partial(self.driver.examine, self.pool, "n1")
        self.disk = str(pool_layout(self.pool, "n1").root_disk(str(uuid.uuid4())))

    async def write(self) -> None:
        async with self.driver.open_writer(self.disk, 8 * MIB, None) as writer:
            for offset in range(0, 8 * MIB, MIB):
                await writer.write(offset, b"\1" * MIB)


@pytest.fixture(scope="module")
def ceph() -> Iterator[Ceph]:
    with ceph_cluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def erasure_coded(ceph: Ceph) -> CephConnection:
    return ceph.add_data_pool(ceph.add_rbd_pool())


@pytest.fixture(autouse=True)
def _settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(rbd_health, "STATUS_SECONDS", 0)
    monkeypatch.setattr(probe, "SLOW_SECONDS", 60)  # for a busy machine
    monkeypatch.setattr(secure_mode, "CONFIGURATION", tmp_path / "secure.conf")


async def test_the_first_removal_from_a_full_pool_works_or_fails_openly(ceph: Ceph) -> None:
    node = Node(ceph.add_rbd_pool("new"))
    await node.write()
    ceph.set_quota("new", MIB)
    with pytest.raises(BlixardError, match="raise its quota"):
        await node.driver.remove_root_disk(node.disk)

    ceph.set_quota("new", 0)
    assert not (await node.examine()).warning
    ceph.set_quota("new", MIB)
    await node.driver.remove_root_disk(node.disk)
    assert not ceph.rbd("ls", "new")


async def test_a_user_of_one_namespace_stores_and_fences_disks(ceph: Ceph) -> None:
    pool = ceph.add_data_pool(ceph.add_rbd_pool("shared"))
    connection = replace(ceph.add_namespace(pool, "team"), is_secure=True)
    with pytest.raises(BlixardError, match="as Ceph's administrator run") as refusal:
        await probe.check_settings(connection)
    for command in refusal.value.message.split("'")[-2].split("&&"):
        ceph.rbd(*command.split()[1:])
    await probe.check_settings(connection)

    node = Node(connection)
    driver, report = node.driver, await node.examine()
    assert (report.problem, report.may_blocklist) == ("", True)
    await node.write()
    await driver.save_state(node.disk, "boot", 1, b"variables", in_thread)
    assert await driver.load_state(node.disk, "boot") == b"variables"
    (listed,) = await driver.list_disks(node.pool, "n1", in_thread)
    assert "data_pool: shared-data" in ceph.rbd("info", listed.path.removeprefix("rbd:"))
    assert not ceph.rbd("ls", "shared")
    async with driver.image(node.disk).serve() as disk:
        assert await disk.read(MIB, 512) == b"\1" * 512
        (client,) = await driver.clients(node.disk, in_thread)
    await driver.fence([node.disk], [client.id], has_exited=False, with_lock_owners=True)
    assert client.id in ceph("osd", "blocklist", "ls")
    await driver.remove_root_disk(node.disk)
    assert not ceph.rbd("ls", "shared/team")

    with pytest.raises(BlixardError, match=r"libvirt 11\.6 or later"):
        await RbdDriver(AsyncMock(return_value=11_003_000)).prepare_host(node.pool.spec)


async def test_a_data_pool_gives_the_capacity(ceph: Ceph, erasure_coded: CephConnection) -> None:
    node, by_default = Node(erasure_coded), Node(replace(erasure_coded, data_pool=""))
    await node.write()
    ceph.rbd("config", "pool", "set", "vms", "rbd_default_data_pool", "vms-data")
    ceph.set_quota("vms-data", MIB)
    for report in (await node.examine(), await by_default.examine()):
        assert (report.problem, report.free_mib) == ("", 0)
        assert "vms-data has reached its quota" in (report.warning or "")
    ceph.set_quota("vms-data", 0)


async def test_an_unsuitable_data_pool_is_refused(
    ceph: Ceph, erasure_coded: CephConnection
) -> None:
    rights = ("mon", "profile rbd", "osd", "profile rbd pool=vms")
    key = ceph("auth", "get-or-create-key", "client.partial", *rights).strip()
    with pytest.raises(BlixardError, match="may not use the pool vms-data"):
        await probe.check_settings(replace(erasure_coded, user="partial", key=key))
    with pytest.raises(BlixardError, match="can only be the data pool"):
        await probe.check_settings(replace(erasure_coded, pool="vms-data", data_pool=""))


async def test_an_unknown_blocklist_format_makes_the_pool_unsafe(
    erasure_coded: CephConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blocklist, "run_json", AsyncMock(return_value={"clients": []}))
    report = await Node(erasure_coded).examine()
    assert (report.problem, report.may_blocklist) == ("", False)
    assert "unknown format" in (report.warning or "")


async def test_any_silent_osd_is_noticed(
    ceph: Ceph, erasure_coded: CephConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(erasure_coded)
    assert not (await node.examine()).warning
    placement = json.loads(ceph("osd", "map", "vms", "rbd_mirroring", "--format=json"))
    ceph("osd", "set", "nodown")  # Ceph does not notice a fault between one node and one OSD.
    with ceph.hung_osd((placement["acting_primary"] + 1) % 3):
        await probe.check_response(erasure_coded)
        report = await node.examine()
        assert not report.problem
        assert "OSDs do not answer" in (report.warning or "")
        monkeypatch.setattr(rbd_health, "SILENT_OSD_SECONDS", 0)
        assert "OSDs do not answer" in (await node.examine()).problem
    assert not (await node.examine()).problem


async def test_secure_mode_refuses_osds_without_encryption(
    ceph: Ceph, erasure_coded: CephConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This test is the last, because the OSDs need a while to recover from the change."""
    monkeypatch.setattr("blixard.hypervisor.storage.rbd_images.IO_SECONDS", 10)
    secure = replace(erasure_coded, is_secure=True)
    await (node := Node(secure)).write()
    ceph("tell", "osd.*", "config", "set", "ms_service_mode", "crc")
    try:
        await probe.check_response(erasure_coded)
        with pytest.raises(BlixardError, match="ms_service_mode includes secure"):
            await probe.check_response(secure)
        with pytest.raises(BlixardError):
            await node.driver.image(node.disk).serve().__aenter__()
    finally:
        ceph("tell", "osd.*", "config", "set", "ms_service_mode", "crc secure")
