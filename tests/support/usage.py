"""Lets a test decide when an in-process node samples usage."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from blixard.model.requests.usage import RECENT_MINUTES, Usage
from blixard.services.base.node_context import NodeContext
from blixard.usage.history import HOST
from blixard.usage.recorder import UsageRecorder


@pytest.fixture(autouse=True)
def manual_sampling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn the sampling timer off in each test of the module that imports this fixture."""

    async def no_timer(recorder: UsageRecorder) -> None:
        pass

    monkeypatch.setattr(UsageRecorder, "_sample_periodically", no_timer)


async def take_samples(recorder: UsageRecorder) -> None:
    """Sample twice, because the first reading of the host is only a baseline."""
    await recorder.sample()
    await recorder.sample()


def write_recent_usage(node_ctx: NodeContext, percents: Mapping[str, float]) -> None:
    """Replace a node's recent samples. Each local VM uses its percentage of the host's CPUs.

    The samples reach ten minutes into the future, so they do not become stale during a test.
    """
    cpus, now_ms = node_ctx.state.nodes[node_ctx.node].cpus, node_ctx.now_ms()
    shares = {vm.uuid: percents.get(vm.name, 0) for vm in node_ctx.state.vms_on(node_ctx.node)}
    shares[HOST] = sum(shares.values())
    node_ctx.usage.recent.clear()
    node_ctx.usage.recent.extend(
        {
            subject: Usage(at_ms=now_ms + minute * 60_000, cpus=cpus, cpu_percent=percent)
            for subject, percent in shares.items()
        }
        for minute in range(-RECENT_MINUTES - 1, 10)
    )
