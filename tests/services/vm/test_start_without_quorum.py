"""Starting a VM on its node while the cluster has no quorum."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmState
from blixard.model.vm_recovery import RebuildVm
from blixard.security.principal import Principal
from tests.support.clusters.in_process_node import InProcessNode

ROOT = Principal(kind="unix", name="root", role=Role.ADMIN)


class Voters:
    """Simulates the loss of quorum for a node."""

    def __init__(self, node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> None:
        self.has_quorum = True
        consensus = node.node.consensus
        for name in ("read_index", "propose"):
            monkeypatch.setattr(consensus, name, self._guard(getattr(consensus, name)))

    def _guard(self, call):  # type: ignore[no-untyped-def]
        async def guarded(*arguments: bytes) -> object:
            if not self.has_quorum:
                raise BlixardError(Code.UNAVAILABLE, "no leader")
            return await call(*arguments)

        return guarded


@pytest.fixture
async def voters(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Voters]:
    monkeypatch.setattr("blixard.reconcile.host.start_without_quorum.RETRY_SECONDS", 0.01)
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (0.01, 0.02))
    await node.apply(image="tiny")
    await node.until(lambda: node.vm("web1").report.state is VmState.STOPPED)
    yield Voters(node, monkeypatch)


async def start_without_quorum(node: InProcessNode, principal: Principal = ROOT) -> None:
    call = node._call("NodeService/StartVmAlone", r.StartVmAloneRequest(name="web1"))
    await node.pipeline.unary(replace(call, principal=principal))


def audited(node: InProcessNode) -> list[tuple[str, str]]:
    """Return the chain and fields of each audit event about a start without quorum."""
    trail = node.node.audit
    trail.flush()
    found = [(event.chain, " ".join(event.fields)) for event in trail.read()]
    return [(chain, fields) for chain, fields in found if fields.startswith("started ")]


async def test_vm_starts_and_the_start_is_replicated_later(
    node: InProcessNode, voters: Voters
) -> None:
    voters.has_quorum = False
    await start_without_quorum(node)
    assert node.calls["start"] == 1
    await node.stop()  # the pending record survives a restart
    assert audited(node) == [("denied", "started alone")]
    await node.start()
    await node.until(lambda: node.vm("web1").state is VmState.RUNNING)
    await node.until(lambda: len(audited(node)) == 2)
    assert node.calls["start"] == 1
    _, (chain, fields) = audited(node)
    assert chain == "changes"
    assert fields.startswith("started without the cluster by unix:root (admin) at ")


async def test_start_is_refused_while_the_cluster_has_quorum(
    node: InProcessNode, voters: Voters
) -> None:
    with pytest.raises(BlixardError, match="the cluster has quorum") as caught:
        await start_without_quorum(node)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert node.calls["start"] == 0


async def test_tokens_cannot_start_a_vm_without_quorum(node: InProcessNode, voters: Voters) -> None:
    voters.has_quorum = False
    with pytest.raises(BlixardError, match=r"lacks the permission vm\.alone"):
        await start_without_quorum(node, Principal(kind="token", name="ci", role=Role.ADMIN))
    assert node.calls["start"] == 0


async def test_failed_start_leaves_no_run_permit(node: InProcessNode, voters: Voters) -> None:
    permit = node.root / "run" / "permits" / node.vm("web1").uuid
    await node.stop()
    permit.unlink()  # as after a host reboot
    await node.start(serve=False)
    voters = Voters(node, pytest.MonkeyPatch())
    voters.has_quorum = False
    await node.start_local_loops()
    node.fail = lambda operation, uuid: (
        BlixardError(Code.RESOURCE_EXHAUSTED, "no memory") if operation == "start" else None
    )
    with pytest.raises(BlixardError, match="no memory"):
        await start_without_quorum(node)
    assert not permit.exists()
    node.fail = lambda operation, uuid: None
    await start_without_quorum(node)
    assert permit.exists()


async def test_a_root_disk_that_a_rebuild_has_replaced_is_not_started(
    node: InProcessNode, voters: Voters
) -> None:
    vm = node.vm("web1")
    # The lock keeps the node from setting the former root disk aside.
    async with node.pipeline.node_ctx.guest_ports().vm_locks.lock(vm.uuid):
        await node.propose(RebuildVm(vm.uuid, vm.revision, vm.image, vm.image_sha256))
        voters.has_quorum = False
        with pytest.raises(BlixardError, match=r"its rebuild .* restore the quorum"):
            await start_without_quorum(node)
