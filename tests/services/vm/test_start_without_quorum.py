"""A VM that is started on its node alone, while most voters do not answer."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmState
from blixard.security.principal import Principal
from tests.support.clusters.in_process_node import InProcessNode

ROOT = Principal(kind="unix", name="root", role=Role.ADMIN)


class Voters:
    """Those of a node's cluster: they answer, or they do not."""

    def __init__(self, node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> None:
        self.answer = True
        consensus = node.node.consensus
        for name in ("read_index", "propose"):
            monkeypatch.setattr(consensus, name, self._asked(getattr(consensus, name)))

    def _asked(self, call):  # type: ignore[no-untyped-def]
        async def asked(*arguments: bytes) -> object:
            if not self.answer:
                raise BlixardError(Code.UNAVAILABLE, "no leader")
            return await call(*arguments)

        return asked


@pytest.fixture
async def voters(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Voters]:
    monkeypatch.setattr("blixard.reconcile.host.start_without_quorum.RETRY_SECONDS", 0.01)
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (0.01, 0.02))
    await node.apply(image="tiny")
    await node.until(lambda: node.vm("web1").report.state is VmState.STOPPED)
    yield Voters(node, monkeypatch)


async def alone(node: InProcessNode, who: Principal = ROOT) -> None:
    call = node._call("NodeService/StartVmAlone", r.StartVmAloneRequest(name="web1"))
    await node.pipeline.unary(replace(call, principal=who))


def audited(node: InProcessNode) -> list[tuple[str, str]]:
    """Chain and what it says, of each record about such a start."""
    trail = node.node.audit
    trail.flush()
    found = [(event.chain, " ".join(event.fields)) for event in trail.read()]
    return [(chain, said) for chain, said in found if said.startswith("started ")]


async def test_it_starts_and_the_log_hears_of_it_later(node: InProcessNode, voters: Voters) -> None:
    voters.answer = False
    await alone(node)
    assert node.calls["start"] == 1
    await node.stop()  # a restart forgets nothing
    assert audited(node) == [("denied", "started alone")]
    await node.start()
    await node.until(lambda: node.vm("web1").state is VmState.RUNNING)
    await node.until(lambda: len(audited(node)) == 2)
    assert node.calls["start"] == 1
    _, (chain, said) = audited(node)
    assert chain == "changes"
    assert said.startswith("started without the cluster by unix:root (admin) at ")


async def test_who_has_a_majority_asks_it(node: InProcessNode, voters: Voters) -> None:
    with pytest.raises(BlixardError, match="the cluster has its majority") as caught:
        await alone(node)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert node.calls["start"] == 0


async def test_only_somebody_on_the_host_may(node: InProcessNode, voters: Voters) -> None:
    voters.answer = False
    with pytest.raises(BlixardError, match=r"lacks the permission vm\.alone"):
        await alone(node, Principal(kind="token", name="ci", role=Role.ADMIN))
    assert node.calls["start"] == 0


async def test_a_start_that_fails_gives_no_permit(node: InProcessNode, voters: Voters) -> None:
    permit = node.root / "run" / "permits" / node.vm("web1").uuid
    await node.stop()
    permit.unlink()  # as a boot does
    await node.start(serve=False)
    voters = Voters(node, pytest.MonkeyPatch())
    voters.answer = False
    await node.start_local_loops()
    node.fail = lambda operation, uuid: (
        BlixardError(Code.RESOURCE_EXHAUSTED, "no memory") if operation == "start" else None
    )
    with pytest.raises(BlixardError, match="no memory"):
        await alone(node)
    assert not permit.exists()
    node.fail = lambda operation, uuid: None
    await alone(node)
    assert permit.exists()
