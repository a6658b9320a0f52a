"""``blixard cluster placement``."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.placement import PlacementRules, Strategy
from tests.cli.conftest import Run
from tests.support import replies
from tests.support.api_node import ApiNode

SHOWN = """\
 strategy           the node with the most free memory
 memory for guests  1 times node memory, excluding 512 MiB reserved for the host
 virtual CPUs       16 per physical CPU
 disk kept free     5 %
 exceeding a limit  is refused
 load balancing     disabled

 NAME   STATE   VMS  MEMORY            VCPUS    DISK FREE       VERSION  WHY
 demo1  active  0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        -
 demo2  active  0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        -
"""


async def test_rules_are_shown_with_node_usage(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListNodes", replies.NODES)
    assert await run("cluster", "placement") == (0, SHOWN, "")
    assert cluster.names() == ["GetPlacementRules", "ListNodes"]
    rules, warnings = PlacementRules(enforced=False), ("node demo1 is too full",)
    cluster.answer("GetPlacementRules", r.PlacementRulesReply(rules=rules, warnings=warnings))
    lenient = await run("cluster", "placement")
    assert " exceeding a limit  causes a warning, until a limit is set\n" in lenient.out
    assert "node demo1 is too full" in lenient.err
    shown = await run("cluster", "placement", "-o", "json")
    assert json.loads(shown.out)["rules"]["cpus_per_mille"] == 16_000


@pytest.mark.parametrize(
    ("options", "rules"),
    [
        (("--memory-overcommit", "1.5"), {"memory_per_mille": 1500}),
        (("--cpu-overcommit", "4"), {"cpus_per_mille": 4000}),
        (("--host-memory", "2G"), {"host_memory_mib": 2048}),
        (("--free-disk", "7.5"), {"free_disk_per_mille": 75}),
        (
            ("--strategy", "spread", "--no-enforce"),
            {"strategy": Strategy.SPREAD, "enforced": False},
        ),
    ],
)
async def test_only_the_given_rules_are_changed(
    run: Run, cluster: ApiNode, options: tuple[str, ...], rules: dict[str, object]
) -> None:
    await run("cluster", "placement", *options)
    result = await run("cluster", "placement", *options)
    assert (result.code, "are unchanged" in result.err) == (0, True), result.err
    request = next(call.request for call in cluster.calls if call.method.name[0] == "S")
    assert request == r.SetPlacementRulesRequest(
        rules=replace(PlacementRules(), **rules), update_mask=tuple(rules)
    )


async def test_capacity_error_hints_at_node_list(run: Run, cluster: ApiNode) -> None:
    message = "node n1 has a capacity of 7680 MiB: 7000 are in use, VM web1 needs 1122"
    cluster.scripted.append(
        BlixardError(
            Code.RESOURCE_EXHAUSTED, message, field="spec.memory_mib", reason=Reason.NODE_FULL
        )
    )
    result = await run("vm", "create", "web1", "--image", "tiny-debian:1")
    assert result.code == 1
    assert "hint: blixard node list shows each node's usage" in result.err
