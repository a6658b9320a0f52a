"""Model checks fencing on RBD pools, and plants bugs that the check must find."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.reconcile import ceph_fencing
from blixard.state.pools import ceph_clients
from tests.system.sim.ha.blocklist import BlocklistSearch
from tests.system.sim.model_check import InvariantError

_commit, _fence = ceph_fencing._commit, ceph_fencing._fence
_fence_previous_node, _record_clients = (
    ceph_fencing.fence_previous_node,
    ceph_fencing.record_clients,
)


async def _no_invalidation(*arguments: object, **options: object) -> None:
    """Open new clients without telling the cluster."""


async def _only_what_ceph_lists(ports: Any, vm: Any) -> None:
    await _fence_previous_node(ports, replace(vm, ceph_clients=None))


async def _without_lock_owners(*arguments: Any, **options: bool) -> None:
    await _fence(*arguments, **options | {"with_lock_owners": False})


async def _as_if_off(ports: Any, vm: Any, guest: object) -> None:
    await _record_clients(ports, vm, None)


async def _ignoring_refusals(ports: Any, command: Any) -> None:
    await ports.propose(command)


@pytest.mark.parametrize(
    ("starts", "delays"),
    [
        (1, 0),
        pytest.param(2, 1, marks=[pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)]),
    ],
)
def test_no_old_client_can_write_after_a_takeover(starts: int, delays: int) -> None:
    found = BlocklistSearch(starts, delays).run()
    print(found)
    assert found.exhaustive


@pytest.mark.parametrize(
    ("module", "name", "bug"),
    [
        (ceph_fencing, "prepare_new_clients", _no_invalidation),
        (ceph_fencing, "fence_previous_node", _only_what_ceph_lists),
        (ceph_fencing, "_fence", _without_lock_owners),
        (ceph_fencing, "record_clients", _as_if_off),
        (ceph_fencing, "_commit", _ignoring_refusals),
        (ceph_clients, "failover_blocker", lambda state, vm: ""),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, module: object, name: str, bug: object
) -> None:
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(InvariantError, match="a process on n1 can still write"):
        BlocklistSearch(starts=1, delays=0).run()
