"""``blixard cluster placement``."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import PlacementRules, Strategy
from tests.cli.conftest import Run
from tests.support import replies
from tests.support.api_node import ApiNode

SHOWN = """\
 a new VM goes to   the node with the most memory free
 memory for guests  1 times a node's, without 512 MiB that are the host's
 virtual CPUs       16 for each real one
 disk kept free     5 %
 what does not fit  is refused

 NAME   STATE   VMS  MEMORY            VCPUS    DISK FREE       VERSION  WHY
 demo1  active  0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        -
 demo2  active  0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        -
"""


async def test_the_rules_are_shown_with_what_is_taken(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListNodes", replies.NODES)
    assert await run("cluster", "placement") == (0, SHOWN, "")
    assert cluster.names() == ["GetPlacementRules", "ListNodes"]
    rules, warnings = PlacementRules(enforced=False), ("node demo1 is too full",)
    cluster.answer("GetPlacementRules", r.PlacementRulesReply(rules=rules, warnings=warnings))
    lenient = await run("cluster", "placement")
    assert " what does not fit  gets a warning, until a limit is set\n" in lenient.out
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
async def test_what_is_given_is_changed(
    run: Run, cluster: ApiNode, options: tuple[str, ...], rules: dict[str, object]
) -> None:
    await run("cluster", "placement", *options)
    ran = await run("cluster", "placement", *options)
    assert (ran.code, "as they were" in ran.err) == (0, True), ran.err
    request = next(call.request for call in cluster.calls if call.method.name[0] == "S")
    assert request == r.SetPlacementRulesRequest(
        rules=replace(PlacementRules(), **rules), update_mask=tuple(rules)
    )


async def test_a_refusal_says_where_to_look(run: Run, cluster: ApiNode) -> None:
    message = "node n1 gives its guests 7680 MiB: 7000 are taken, VM web1 needs 1122"
    cluster.scripted.append(BlixardError(Code.RESOURCE_EXHAUSTED, message, field="spec.memory_mib"))
    ran = await run("vm", "create", "web1", "--image", "tiny-debian:1")
    assert ran.code == 1
    assert "hint: blixard node list shows how full nodes are" in ran.err
