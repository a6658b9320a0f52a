"""When a node writes a description, and what happens if it cannot or must not."""

from __future__ import annotations

import errno
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.host import description_files
from blixard.hypervisor.host.layout import Layout
from blixard.model.data_version import DataVersion
from blixard.model.pool import PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.pools import PutPool
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.state.descriptions.content import VOLATILE_VM_FIELDS
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.waiting import is_unavailable, until


@pytest.fixture
async def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hosts]:
    monkeypatch.setattr("blixard.reconcile.descriptions.loop.RETRY_SECONDS", 0.05)
    hosts = Hosts(tmp_path, 1)
    await hosts.start()
    yield hosts
    await hosts.stop()


def change(hosts: Hosts, vm: VmRecord, **changes: object) -> None:
    vm = hosts.state.vms[vm.uuid]
    hosts.commit(replace(c.ChangeVm(vm.uuid, vm.revision, vm.spec), **changes))


async def set_power(hosts: Hosts, vm: VmRecord, power: Power) -> VmRecord:
    change(hosts, vm, power=power, stop_force=power is Power.STOPPED)
    await hosts.until(lambda: hosts.state.vms[vm.uuid].settled)
    return hosts.state.vms[vm.uuid]


async def delete(hosts: Hosts, vm: VmRecord) -> None:
    hosts.commit(c.DeleteVm(uuid=vm.uuid, stop_force=True, stop_timeout_seconds=0))
    await hosts.until(lambda: vm.uuid not in hosts.state.vms)


async def add_pool(hosts: Hosts, path: Path) -> None:
    spec = PoolSpec(name="fast", path=str(path), plain_directory=True)
    hosts.commit(PutPool(spec=spec, id="a" * 16))
    await hosts.until(lambda: bool(hosts.state.pools["fast"].verified))


def test_volatile_fields_exist() -> None:
    assert set(VmRecord.__struct_fields__) > VOLATILE_VM_FIELDS


async def test_a_step_writes_first_and_only_after_a_change(hosts: Hosts) -> None:
    await hosts["n1"].descriptions.close()
    vm, descriptions = await hosts.vm(), hosts["n1"].vm_ports.descriptions
    ref = DataRef(DataKind.VM, vm.uuid)
    assert (await descriptions.store.read(ref)).vm.spec == vm.spec
    await set_power(hosts, vm, Power.STOPPED)
    await descriptions.update(ref)  # The node has reported the machine layout since.
    before = await descriptions.store.read(ref)
    await set_power(hosts, vm, Power.RUNNING)
    assert await descriptions.store.read(ref) == before
    await descriptions.update(ref)
    assert (await descriptions.store.read(ref)).vm.power is Power.RUNNING


@pytest.mark.parametrize("newer", [{"version": DataVersion(2, 1)}, {"cluster_id": "another"}])
async def test_a_newer_description_is_kept(hosts: Hosts, newer: dict[str, object]) -> None:
    host, vm = hosts["n1"], await hosts.vm()
    ref, store = DataRef(DataKind.VM, vm.uuid), host.vm_ports.descriptions.store
    await host.stop()
    description = replace(await store.read(ref), **newer)
    await store.write(ref, description)
    change(hosts, vm, spec=replace(vm.spec, description="changed"))
    await host.start()
    assert not await host.vm_ports.descriptions.update(ref)
    assert await store.read(ref) == description

    host.layout.description(ref.name).write_bytes(b'{"cluster_id": "\xff')
    assert (await until(lambda: store.read(ref))).vm.spec.description == "changed"


async def test_a_full_disk_refuses_only_the_start_of_a_changed_vm(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(path: Path, content: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    vm = await hosts.vm()
    await set_power(hosts, vm, Power.STOPPED)
    await hosts["n1"].vm_ports.descriptions.before_vm_change(vm)
    monkeypatch.setattr(description_files, "write_private", fail)
    assert (await set_power(hosts, vm, Power.RUNNING)).state is VmState.RUNNING
    change(hosts, vm, spec=replace(vm.spec, labels={"tier": "web"}))
    assert (await set_power(hosts, vm, Power.STOPPED)).state is VmState.STOPPED
    change(hosts, vm, power=Power.RUNNING)
    await hosts.until(lambda: "writing a description" in hosts.state.vms[vm.uuid].report.message)
    assert not await hosts.running(vm.uuid)
    await delete(hosts, vm)
    await hosts.vm("undescribed")


async def test_a_write_that_hangs_in_a_pool_blocks_no_step(
    hosts: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hang(layout: Layout, name: str, content: bytes) -> None:
        if layout is not hosts["n1"].layout:
            released.wait()
        save(layout, name, content)

    released, save = threading.Event(), description_files.save
    monkeypatch.setattr("blixard.reconcile.descriptions.writer.POOL_WAIT_SECONDS", 0.05)
    monkeypatch.setattr(description_files, "save", hang)
    await add_pool(hosts, tmp_path)
    try:
        vm = await hosts.vm(pool="fast")
        change(hosts, vm, spec=replace(vm.spec, description="latest"))
        assert (await set_power(hosts, vm, Power.STOPPED)).state is VmState.STOPPED
    finally:
        released.set()
    await until(
        lambda: hosts["n1"].vm_ports.descriptions.store.scan("fast"),
        holds=lambda found: (
            found and (latest := found[0].description) and latest.vm.spec.description == "latest"
        ),
        ignore=is_unavailable,  # The pool counts as hung until the released write has returned.
    )


async def test_a_forged_description_in_a_pool_is_ignored(hosts: Hosts, tmp_path: Path) -> None:
    await hosts["n1"].descriptions.close()
    await add_pool(hosts, tmp_path)
    vm, ports = await hosts.vm(pool="fast"), hosts["n1"].vm_ports
    ref, other = (DataRef(DataKind.VM, key, "fast") for key in (vm.uuid, "other"))
    assert await ports.descriptions.store.read(ref)
    layout = ports.pools.paths.layout("fast")
    signed = layout.description(ref.name).read_bytes()
    edited, unsigned = signed.replace(b"web1", b"web2"), signed.splitlines()[-1]
    for place, content in ((ref, edited), (ref, unsigned), (other, signed)):
        layout.description(place.name).write_bytes(content)
        assert await ports.descriptions.store.read(place) is None
