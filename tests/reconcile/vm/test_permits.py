"""A node starts a VM only with a run permit, and confirms its permits with a quorum."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, VmState
from tests.support.clusters.in_process_node import InProcessNode

STARTED = DesiredState.STARTED


async def wait_settled(node: InProcessNode, state: VmState, name: str = "web1") -> None:
    await node.until(lambda: node.vm(name).settled and node.vm(name).state is state)


def permits(node: InProcessNode) -> set[str]:
    return {path.name for path in (node.root / "run" / "permits").iterdir()}


async def test_each_vm_has_a_permit_until_it_is_deleted(node: InProcessNode) -> None:
    await node.apply("a", image="tiny")
    await node.apply("b", image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING, "b")
    ours = {node.vm("a").uuid, node.vm("b").uuid}
    assert permits(node) == ours
    await node.stop()
    assert permits(node) == ours, "virsh can start guests while the daemon is stopped"
    await node.start()
    await node.apply("b", state=DesiredState.ABSENT, force=True)
    await node.until(lambda: node.state.vm("b") is None)
    async with asyncio.timeout(60):
        while permits(node) != {node.vm("a").uuid}:
            await asyncio.sleep(0.01)


async def test_no_guest_starts_before_a_quorum_read(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The VM may have failed over to another node."""
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    uuid = node.vm("web1").uuid
    await node.stop()
    (node.root / "run" / "permits" / uuid).unlink()  # as after a host boot
    attempted, has_quorum = asyncio.Event(), asyncio.Event()

    async def read_index() -> int:
        attempted.set()
        if not has_quorum.is_set():
            raise BlixardError(Code.UNAVAILABLE, "no leader")
        return node.node.consensus.applied_index

    monkeypatch.setattr("blixard.reconcile.host.autostart_loop.RETRY_SECONDS", 0.01)
    await node.start(serve=False)
    monkeypatch.setattr(node.node.consensus, "read_index", read_index)
    before = node.calls["observe"]
    await node.start_local_loops()
    await attempted.wait()
    attempted.clear()
    await attempted.wait()
    assert permits(node) == set()
    assert node.calls["observe"] == before
    has_quorum.set()
    await node.wait_called("observe", before + 1)
    assert permits(node) == {uuid}
