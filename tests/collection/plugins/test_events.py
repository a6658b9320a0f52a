"""The event source, loaded as ansible-rulebook loads it, against a real daemon."""

from __future__ import annotations

import asyncio
import runpy
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import asdict

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils import _events, _position, _watcher
from ansible_collections.blixard.core.tests.unit.values import vm
from blixard.client.aio import AsyncClient
from blixard.model.audit import AuditEvent
from blixard.model.cluster import Role
from blixard.model.vm import Power, VmSpec
from blixard.state import audit
from blixard.state.cluster import ClusterState
from tests.collection.plugins.conftest import damage_an_image
from tests.conftest import Daemons
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.waiting import until

EXTENSIONS = ROOT / "ansible_collections/blixard/core/extensions"
SOURCE = runpy.run_path(str(EXTENSIONS / "eda/plugins/event_source/events.py"))
SECONDS = 120


class Received:
    """Replaces the event queue of ansible-rulebook."""

    def __init__(self) -> None:
        self.queue: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

    async def until(self, **wanted: object) -> list[dict[str, Any]]:
        """Return the next events, up to and including the first that has these values."""
        events: list[dict[str, Any]] = []
        while not events or not wanted.items() <= events[-1].items():
            events.append((await self.queue.get())["blixard"])
        return events


@asynccontextmanager
async def running_source(daemon: DaemonProcess, **options: object) -> AsyncIterator[Received]:
    received, args = Received(), {"endpoint": daemon.endpoint, "interval": 0.1, **options}
    async with asyncio.timeout(SECONDS), asyncio.TaskGroup() as group:
        task = group.create_task(SOURCE["main"](received.queue, args))
        yield received
        task.cancel()


# polling: files and logs send no notifications


async def make_volumes(daemon: DaemonProcess, *names: str) -> None:
    async with AsyncClient(daemon.endpoint) as client:
        for name in names:
            await client.create_volume(name, 1)


@pytest.mark.slow
async def test_no_event_is_lost_or_repeated_across_restarts(
    daemon: DaemonProcess, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "state" / "index"
    async with running_source(daemon, types=["change"], index_file=str(file)) as received:
        await until(file.exists)
        await make_volumes(daemon, "a")
        (first,) = await received.until(resource="volume/a")
        await until(lambda: _position.load(file) == (first["cluster"], first["index"]))
    await make_volumes(daemon, "b", "c")
    async with running_source(
        daemon, types=["change"], index_file=str(file), after_index=0
    ) as received:
        assert [item["name"] for item in await received.until(name="c")] == ["b", "c"]
        daemon.kill()
        await until(lambda: "the cluster is unreachable" in caplog.text)
        await asyncio.to_thread(daemon.start)
        await make_volumes(daemon, "d")
        events = await received.until(name="d")
        assert [event["name"] for event in events if event["kind"] == "volume"] == ["d"]


@pytest.mark.slow
async def test_backlog_is_delivered_without_waiting_for_the_interval(
    daemon: DaemonProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_watcher, "BATCH", 2)
    async with AsyncClient(daemon.endpoint) as client:
        indexes = [event.index async for event in client.audit_events() if event.code == "ok"]
    async with running_source(
        daemon, types=["change"], after_index=indexes[0], interval=3600
    ) as received:
        assert [item["index"] for item in await received.until(index=indexes[-1])] == indexes[1:]


@pytest.mark.slow
async def test_index_from_another_cluster_is_discarded(
    daemon: DaemonProcess, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    _position.save(tmp_path / "index", _position.Position("another", 1))
    async with running_source(
        daemon, types=["change"], index_file=str(tmp_path / "index")
    ) as received:
        await until(lambda: "from another cluster" in caplog.text)
        await make_volumes(daemon, "new")
        assert len(await received.until(name="new")) == 1


@pytest.mark.slow
async def test_state_changes_and_image_damage_produce_events(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    file = tmp_path / "index"
    async with (
        running_source(daemon, index_file=str(file)) as got,
        AsyncClient(daemon.endpoint) as client,
    ):
        await until(file.exists)
        assert got.queue.empty()
        await client.pause_vm("web1")
        await got.until(type="vm_state", name="web1", previous="running", state="paused")
        await client.create_vm(VmSpec(name="brief", image="disk:1"), power=Power.STOPPED)
        await got.until(type="vm_state", name="brief", previous="absent")
        await client.delete_vm("brief")
        await got.until(type="vm_state", name="brief", state="absent")
        await client.cordon_node("n1", reason="{{{ 6 }}} {% x %}")
        *_, change = await got.until(type="change", resource="node/n1")
        assert change["fields"] == ["cordoned", "reason={ { { 6 }}} { % x %}"]
        await got.until(type="node_state", node="n1", previous="active", state="cordoned")
        await client.uncordon_node("n1")
        await asyncio.to_thread(damage_an_image, daemon)
        await got.until(type="disk_failed", node="n1", resource="image/rotten:1")


@pytest.mark.slow
async def test_token_without_permission_stops_the_source(daemon: DaemonProcess) -> None:
    async with AsyncClient(daemon.endpoint) as client:
        token = await client.create_token("looker", Role.VIEWER)
    args = {"endpoint": daemon.https_endpoint, "ca_file": daemon.ca_file, "token": token}
    with pytest.raises(ApiError) as caught:
        await asyncio.wait_for(SOURCE["main"](asyncio.Queue(), args), SECONDS)
    assert caught.value.code == "permission_denied"


@pytest.mark.parametrize(
    "wrong",
    [
        {"typs": []},
        {"types": ["vm"]},
        {"interval": 0},
        {"after_index": "x"},
        {"index_file": __file__},
    ],
)
async def test_invalid_option_is_named_in_the_error(
    wrong: dict[str, object], tmp_path: Path
) -> None:
    args = {"endpoint": f"unix://{tmp_path}/none", **wrong}
    with pytest.raises(ValueError, match=next(iter(wrong))):
        await asyncio.wait_for(SOURCE["main"](asyncio.Queue(), args), 5)


def test_the_documentation_has_every_option_and_type() -> None:
    options = yaml.safe_load(SOURCE["DOCUMENTATION"])["options"]
    assert tuple(options) == SOURCE["OPTIONS"]
    assert tuple(options["types"]["choices"]) == _events.TYPES


def test_io_error_is_reported_once_and_a_full_disk_is_not_a_disk_failure() -> None:
    libvirt = pytest.importorskip("libvirt")
    from blixard.hypervisor.libvirt.domain.states import disk_error_reason

    def paused(error: int, node: str = "n1") -> dict[str, Any]:
        return {"u": vm("paused", node=node, status={"message": disk_error_reason({"vda": error})})}

    broken, full = libvirt.VIR_DOMAIN_DISK_ERROR_UNSPEC, libvirt.VIR_DOMAIN_DISK_ERROR_NO_SPACE
    (event,) = _events.vm_events(None, paused(broken))
    assert (event["type"], event["node"], event["cause"]) == ("disk_failed", "n1", "io_error")
    assert not list(_events.vm_events(paused(broken), paused(broken, "n2"))), (
        "a migration does not repeat the event"
    )
    assert not list(_events.vm_events(None, paused(full)))


def test_first_poll_reports_unreachable_nodes() -> None:
    nodes = [{"name": f"n{ms}", "state": "active", "silent_since_ms": ms} for ms in (0, 1)]
    (event,) = _events.node_events(None, _events.node_states(nodes))
    assert (event["node"], event["state"]) == ("n1", "unreachable")


def test_missing_audit_records_produce_a_gap_event() -> None:
    (event,) = _events.record_events(asdict(audit.gap_event(ClusterState(), 3, 9)))
    assert (event["type"], event["entries"]) == ("gap", "3-9")


def test_a_program_in_a_guest_cannot_pose_as_a_failed_disk() -> None:
    record = AuditEvent(resource="vm/web1", fields=("copy=damaged",), code="ok")
    assert [item["type"] for item in _events.record_events(asdict(record))] == ["change"]


@pytest.mark.slow
async def test_events_arrive_without_waiting_for_the_interval(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    file = tmp_path / "index"
    async with (
        running_source(daemon, interval=3600, index_file=str(file)) as got,
        AsyncClient(daemon.endpoint) as client,
    ):
        await until(file.exists)
        await client.pause_vm("db1")
        *_, event = await got.until(type="vm_state", name="db1", state="paused")
    assert (event["node"], event["tenant"], event["labels"]) == ("n1", "default", {"tier": "db"})


@pytest.mark.slow
async def test_source_polls_if_a_policy_denies_watch(daemons: Daemons, tmp_path: Path) -> None:
    daemon, file = daemons(), tmp_path / "index"
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        options = {
            "endpoint": daemon.https_endpoint,
            "ca_file": daemon.ca_file,
            "token": await client.create_token("rules", Role.AUDITOR),
        }
        async with running_source(daemon, index_file=str(file), **options) as got:
            await until(file.exists)
            await client.set_policy(
                "lists", 'forbid (principal, action == Action::"WatchService/Watch", resource);'
            )
            await client.cordon_node("n1")
            events = await got.until(type="node_state", previous="active")
    assert [event["resource"] for event in events[:-1]] == ["policy/lists", "node/n1"]
