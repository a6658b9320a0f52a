"""No reading or planning method does work that is quadratic in the number of VMs.

Lines are counted for each function, because at a size that is quick to test, a quadratic function
is still a small part of its request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.device import DeviceClassSpec
from blixard.model.errors import BlixardError
from blixard.model.ha import LeaseState
from blixard.model.placement import PlacementRules
from blixard.model.replicated.devices import DeviceClassRecord
from blixard.model.vm import DiskSpec
from blixard.model.volume import VolumeRecord
from blixard.scheduler.ha import forecast
from blixard.schema.methods import Kind, Method
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.clusters.large_site import site_state
from tests.support.clusters.site_requests import REFUSED, site_requests
from tests.support.executed_lines import executed_lines

SMALL, LARGE = 15, 60
GROWTH_MAX = 2 * LARGE // SMALL
"""Linear work grows 4 times, and quadratic work 16 times."""
LINES_IGNORED = 8 * LARGE
"""A function with fewer lines may handle a case that the small site happens not to have."""


@pytest.fixture(autouse=True)
def _endless_time_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """The work between two slices would make the counts depend on the machine's load."""
    for module in ("services.watch.tracker", "aiokit.pacing"):
        monkeypatch.setattr(f"blixard.{module}.SLICE_SECONDS", float("inf"))


@pytest.fixture
async def idle_node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """A node without control loops, which would act on the made-up state."""
    node = InProcessNode(tmp_path)
    await node.start(serve=False)
    node.node.not_ready_reason = ""
    yield node
    await node.stop()


async def call(node: InProcessNode, method: Method, request: Value) -> None:
    if method.kind is Kind.UNARY:
        await node.call(method.key, request)
        return
    replies = node.stream(method.key, request)
    async for reply in replies:
        if isinstance(reply, r.WatchReply) and reply.synced:
            break
    await replies.aclose()


async def walk(node: InProcessNode, state: ClusterState) -> tuple[Counter[str], dict[str, str]]:
    """Return the lines by method and function, and the error of each method that refused."""
    node.node.machine.restore(state, node.node.machine.applied_index)
    forecast.clear()
    by_method, errors = {}, {}
    for method, request in site_requests():
        with executed_lines() as by_method[method.name]:
            try:
                await call(node, method, request)
            except BlixardError as error:
                errors[method.name] = str(error)
    with executed_lines() as by_method["metrics"]:
        await node.pipeline.metrics_text(ROLES[Role.ADMIN])
    lines = {
        f"{name} {function}": count
        for name, counts in by_method.items()
        for function, count in counts.items()
    }
    return Counter(lines), errors


def assert_linear(small: Counter[str], large: Counter[str]) -> None:
    for name in ("ListVms", "GetHaStatus"):
        assert large[f"{name} scheduler/ha/failover.py:assign_vm"] > LARGE, "work was not counted"
    quadratic = [
        f"{name}: {small[name]} -> {count} lines"
        for name, count in large.items()
        if count > max(GROWTH_MAX * small[name], LINES_IGNORED)
    ]
    assert not quadratic, "\n".join(quadratic)


async def test_work_is_linear_in_a_healthy_site(idle_node: InProcessNode) -> None:
    small, errors = await walk(idle_node, site_state(3, SMALL, empty_nodes=1))
    assert errors.keys() == REFUSED, f"give each method a valid request in site_requests: {errors}"
    large, _ = await walk(idle_node, site_state(3, LARGE, empty_nodes=1))
    assert_linear(small, large)
    assert not [name for name in large if name.startswith("GetClusterStatus scheduler/")]
    assert not large["metrics scheduler/ha/failover.py:assign_vm"], "the forecast is shared"
    assert not [name for name in large if "_without_target" in name], "totals prove the reserve"


def with_failed_host(state: ClusterState) -> ClusterState:
    node = replace(state.nodes["n3"], silent_since_ms=state.clock_ms)
    lease = replace(state.leases["n3"], state=LeaseState.EXPIRED)
    state = replace(
        state, nodes=state.nodes.insert("n3", node), leases=state.leases.insert("n3", lease)
    )
    vms = (vm if vm.node == "n3" else replace(vm, armed_epoch=UNSET) for vm in state.vms.values())
    return vm_table.with_all_vms(state, vms)


def with_vms_away_from_home(state: ClusterState) -> ClusterState:
    vms = (replace(vm, home="n3") if vm.node == "n1" else vm for vm in state.vms.values())
    return vm_table.with_all_vms(state, vms)


def with_volumes_and_device_classes(state: ClusterState) -> ClusterState:
    for vm in state.vms.values():
        volume = VolumeRecord(
            name=vm.name,
            uuid=vm.uuid[::-1],
            node=vm.node,
            size_mib=1,
            pool=vm.spec.pool or UNSET,
            file_location=vm.root_location,
        )
        state = replace(state, volumes=state.volumes.insert(volume.name, volume))
        spec = replace(vm.spec, disks=(DiskSpec(volume=volume.name),))
        state = vm_table.put(state, replace(vm, spec=spec))
    classes = HashTrieMap({"gpu": DeviceClassRecord(spec=DeviceClassSpec(name="gpu"))})
    overcommit = PlacementRules(memory_per_mille=1001)
    return replace(state, device_classes=classes, placement_rules=overcommit)


@pytest.mark.long
@pytest.mark.parametrize(
    "change", [with_failed_host, with_vms_away_from_home, with_volumes_and_device_classes]
)
async def test_work_is_linear_in_other_sites(
    idle_node: InProcessNode, change: Callable[[ClusterState], ClusterState]
) -> None:
    small, _ = await walk(idle_node, change(site_state(3, SMALL, empty_nodes=1)))
    large, _ = await walk(idle_node, change(site_state(3, LARGE, empty_nodes=1)))
    assert_linear(small, large)
