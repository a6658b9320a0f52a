"""The choice between native TLS and the tunnel, with real tunnels and fake hypervisors."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.daemon.migration import link_rate
from blixard.hypervisor.contract.migration import NativeEndpoint
from blixard.hypervisor.host import migration_sockets
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import DataPath, DataPathChoice, OperationRecord, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRecord
from blixard.scheduler.migration.data_path import tunnel_reason
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.migration.native_tls import NativeNode, needs_abort
from tests.support.migration.tunnels import TunnelHost
from tests.support.unix import short_directory

pytestmark = [needs_abort, pytest.mark.slow]
NATIVE = DataPathChoice(path=DataPath.NATIVE)


@pytest.fixture
async def nodes(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[dict[str, NativeNode]]:
    # A busy test machine could make loopback look slow.
    monkeypatch.setattr(link_rate, "BURST_BYTES", 0)
    with short_directory() as root:
        monkeypatch.setattr(migration_sockets, "ROOT", root)
        members: dict[str, MemberRecord] = {}
        made = {f"n{number}": NativeNode(TunnelHost(root, number, members)) for number in (1, 2)}
        yield made
        await asyncio.gather(*(node.close() for node in made.values()))


@pytest.fixture
async def hosts(tmp_path: Path, nodes: dict[str, NativeNode]) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path, count=2)
    for name, node in nodes.items():
        hosts[name].native_tls = node.host.tunnels, node.native
        set_qemu_version(hosts, name, "10.0.2")
    await hosts.start()
    yield hosts
    await hosts.stop()


def set_qemu_version(hosts: Hosts, name: str, version: str) -> None:
    node = replace(hosts.state.nodes[name], hypervisor=f"QEMU {version}")
    hosts.commit(c.PutNode(node=node), name)


async def migrate(hosts: Hosts, target: str, name: str = "web1") -> OperationRecord:
    operation = await hosts.wait_finished(hosts.migrate(name, target))
    assert operation.state is OperationState.COMPLETED, operation
    return operation


def fallback_reason(operation: OperationRecord) -> str:
    assert operation.data_path is not UNSET
    assert operation.data_path.path is DataPath.TUNNEL
    return operation.data_path.reason


async def test_migrations_in_opposite_directions_both_use_native_tls(
    hosts: Hosts, nodes: dict[str, NativeNode]
) -> None:
    vm = await hosts.vm("web1", node="n1")
    await hosts.vm("web2", node="n2")
    assert await hosts["n1"].migration_loop.plan_data_path(vm.uuid, "n2") == NATIVE
    operations = await asyncio.gather(migrate(hosts, "n2"), migrate(hosts, "n1", "web2"))
    assert [(operation.data_path, operation.attempts) for operation in operations] == [
        (NATIVE, UNSET)
    ] * 2


async def test_host_that_is_not_set_up_uses_the_tunnel_in_both_directions(
    hosts: Hosts, nodes: dict[str, NativeNode]
) -> None:
    vm = await hosts.vm()
    nodes["n2"].directory.qemu_conf.write_text("")
    planned = (await hosts["n1"].migration_loop.plan_data_path(vm.uuid, "n2")).reason
    assert planned.startswith("node n2 is not set up for native TLS: ")
    for target in ("n2", "n1"):
        operation = await migrate(hosts, target)
        assert (fallback_reason(operation), operation.attempts) == (planned, UNSET)


async def test_old_qemu_uses_the_tunnel_in_both_directions(hosts: Hosts) -> None:
    await hosts.vm()
    set_qemu_version(hosts, "n2", "7.2.15")
    for target in ("n2", "n1"):
        assert fallback_reason(await migrate(hosts, target)).startswith("node n2 has no QEMU 9.0")


async def test_guest_that_predates_a_qemu_upgrade_uses_the_tunnel_once(hosts: Hosts) -> None:
    vm = await hosts.vm()
    hosts["n1"].backend.faults.runs_old_qemu = lambda _: True
    planned = (await hosts["n1"].migration_loop.plan_data_path(vm.uuid, "n2")).reason
    assert planned.startswith("the guest still runs in QEMU 7")
    assert fallback_reason(await migrate(hosts, "n2")) == planned
    assert (await migrate(hosts, "n1")).data_path == NATIVE


async def test_last_attempt_uses_the_tunnel_if_native_tls_keeps_failing(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    await hosts.vm()
    backend, send = hosts["n1"].backend, hosts["n1"].backend.send

    async def send_without_native(*arguments: object, native: object, **options: object) -> bool:
        await asyncio.sleep(0)
        if native is not None:
            raise BlixardError(Code.UNAVAILABLE, "Unable to access credentials")
        return await send(*arguments, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(backend, "send", send_without_native)
    operation = await migrate(hosts, "n2")
    assert operation.attempts == 2
    assert fallback_reason(operation).startswith("2 attempts failed before")


async def test_offline_migration_uses_the_tunnel(hosts: Hosts) -> None:
    await hosts.vm("off", on=False)
    assert "only for live migrations" in fallback_reason(await migrate(hosts, "n2", "off"))
    await hosts.vm()
    live = plan_migration(hosts.state, MigrationRequest(vm="web1", target="n2")).operation
    assert tunnel_reason(hosts.state, live) == ""


def record_endpoints(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch, *, has_zstd: bool = True
) -> list[NativeEndpoint]:
    """Return a list that receives the endpoint of each attempt from n1."""
    endpoints, send = list[NativeEndpoint](), hosts["n1"].backend.send

    async def recording_send(*arguments: object, native: NativeEndpoint, **options: object) -> bool:
        endpoints.append(native)
        if native.compressed_mib_per_second and not has_zstd:
            raise BlixardError(Code.UNAVAILABLE, "Unsupported compression method 'zstd'")
        return await send(*arguments, native=native, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(hosts["n1"].backend, "send", recording_send)
    return endpoints


@pytest.fixture
def measurements(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Makes every link measure 50 MiB/s. Receives an element for each measurement."""
    rates = list[int]()

    async def measure(_writer: asyncio.StreamWriter) -> int:
        rates.append(50)
        return 50

    monkeypatch.setattr(link_rate, "measure", measure)
    return rates


async def test_slow_link_is_measured_once_and_compresses_as_planned(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch, measurements: list[int]
) -> None:
    vm = await hosts.vm()
    endpoints = record_endpoints(hosts, monkeypatch)
    planned = await hosts["n1"].migration_loop.plan_data_path(vm.uuid, "n2")
    assert planned == replace(
        NATIVE, compression="zstd", compression_reason="the link carries about 50 MiB/s"
    )
    assert (await migrate(hosts, "n2")).data_path == planned
    assert [endpoint.compressed_mib_per_second for endpoint in endpoints] == measurements == [50]


@pytest.mark.usefixtures("measurements")
async def test_failed_attempt_with_compression_is_repeated_without(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    await hosts.vm()
    endpoints = record_endpoints(hosts, monkeypatch, has_zstd=False)
    operation = await migrate(hosts, "n2")
    assert [endpoint.compressed_mib_per_second for endpoint in endpoints] == [50, 0]
    assert operation.data_path is not UNSET
    assert (operation.data_path.path, operation.data_path.compression) == (DataPath.NATIVE, UNSET)


async def test_plan_says_why_a_limited_migration_is_not_compressed(
    hosts: Hosts, nodes: dict[str, NativeNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm()
    plan = partial(hosts["n1"].migration_loop.plan_data_path, vm.uuid, "n2", 20)
    assert (await plan()).compression == "zstd"
    never = replace(nodes["n2"].settings.migration, compression="never")
    monkeypatch.setattr(
        nodes["n2"].native, "_settings", replace(nodes["n2"].settings, migration=never)
    )
    reason = 'node n2 has migration.compression = "never"'
    assert await plan() == replace(NATIVE, compression_reason=reason)
    set_qemu_version(hosts, "n2", "9.2.0")
    reason = "node n2 has no QEMU 10.0, which compression needs"
    assert await plan() == replace(NATIVE, compression_reason=reason)
