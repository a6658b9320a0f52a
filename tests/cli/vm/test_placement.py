"""VM placement options: requests and output."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.model.placement import PlacementSpec
from blixard.model.vm import DesiredState
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode, api_node

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1")
RULES = (
    *("--apart", "web", "--apart", "db", "--together", "shop"),
    *("--prefer-apart", "rack", "--prefer-together", "near", "--node-label", "disk=ssd"),
)
PLACEMENT = PlacementSpec(
    apart=("web", "db"),
    together=("shop",),
    prefer_apart=("rack",),
    prefer_together=("near",),
    node_labels={"disk": "ssd"},
)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[ApiNode]:
    """A node with the label that the rules require."""
    async with api_node(tmp_path / "node", labels={"disk": "ssd"}) as node:
        await node.add_image("tiny-debian")
        yield node


async def test_rules_reach_the_spec_and_are_shown(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, *RULES, "--node", "n1")
    request = cluster.calls[0].request
    assert (request.spec.placement, request.on_node) == (PLACEMENT, "n1")
    shown = (await run("vm", "show", "web1")).out
    for line in (" apart            db, web\n", " node labels      disk=ssd\n"):
        assert line in shown


async def test_update_changes_only_the_given_placement_rules(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, *RULES)
    changed = await run("vm", "update", "web1", "--apart", "other")
    assert changed.out == "web1 is changed\n"
    request = cluster.calls[-1].request
    assert request.update_mask == ("placement",)
    assert request.spec.placement.apart == ("other",)
    assert request.spec.placement.node_labels == {"disk": "ssd"}
    await run("vm", "update", "web1", "--anywhere")
    assert cluster.vms["web1"].spec.placement == PlacementSpec()
    assert (await run("vm", "update", "web1", "--anywhere", "--apart", "web")).code == 2
    await cluster.add_node(2)
    assert (await run("vm", "update", "web1", "--home", "n2")).out == "web1 is changed\n"
    assert cluster.vms["web1"].home == "n2"
    assert (await run("vm", "update", "web1", "--home", "*")).out == "web1 is changed\n"


async def test_dry_run_output(run: Run, cluster: ApiNode) -> None:
    await cluster.add_node(2)
    await run("node", "cordon", "n2")
    dry_run_reply = await cluster.node.apply(image="tiny-debian:1", dry_run=True)
    reason = dry_run_reply.nodes[1].reason
    assert "cordoned" in reason
    result = await run(*CREATE, "--dry-run", "--no-start")
    assert result.out == (
        "web1 would be created on n1\n"
        " NODE  VERDICT  REASON\n"
        " n1    chosen   7.5 GiB of memory free, 0 VMs\n"
        f" n2    refused  {reason}\n"
    )
    request = cluster.calls[-1].request
    assert (request.dry_run, request.state) == (True, DesiredState.STOPPED)
    output = json.loads((await run(*CREATE, "--dry-run", "-o", "json")).out)
    assert output["nodes"][1] == {"node": "n2", "verdict": "refused", "reason": reason}
    await run(*CREATE)
    result = await run(*CREATE, "--dry-run")
    assert (result.code, "VM web1 already exists" in result.err) == (1, True)
