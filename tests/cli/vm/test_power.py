"""``blixard vm stop`` and the like with several VMs."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from blixard.cli.base.parallel import MAX_CONCURRENCY
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode


@pytest.fixture(autouse=True)
async def vms(cluster: ApiNode) -> None:
    for name in ("web1", "web2", "web3"):
        await cluster.add_vm(name)


@pytest.mark.parametrize(
    ("verb", "state"),
    [
        ("start", "running on n1"),
        ("stop", "stopped on n1"),
        ("restart", "running on n1"),
        ("pause", "paused on n1"),
        ("resume", "running on n1"),
        ("reset", "running on n1"),
        ("delete", "deleted"),
    ],
)
async def test_a_line_for_each_in_the_order_of_their_names(run: Run, verb: str, state: str) -> None:
    yes = ("--yes", "--force") if verb == "delete" else ()
    ran = await run("vm", verb, "web3", "web1", "web3", *yes)
    assert ran == (0, f"web3 is {state}\nweb1 is {state}\n", "")


async def test_json_has_a_list_where_several_are_named(run: Run) -> None:
    several = json.loads((await run("vm", "start", "web1", "web2", "-o", "json")).out)
    assert [vm["spec"]["name"] for vm in several] == ["web1", "web2"]
    one = json.loads((await run("vm", "start", "web1", "-o", "json")).out)
    assert one["spec"]["name"] == "web1"


async def test_what_fails_does_not_keep_the_others(run: Run) -> None:
    assert await run("vm", "start", "wbe1", "web2", "other", "web3") == (
        1,
        "web2 is running on n1\nweb3 is running on n1\n",
        "blixard: error: name: there is no VM wbe1\nhint: did you mean web1? (blixard vm list)\n"
        "blixard: error: name: there is no VM other\nhint: blixard vm list\n",
    )


async def test_the_worst_exit_code_and_one_message_for_the_same(run: Run, cluster: ApiNode) -> None:
    cluster.scripted = [BlixardError(Code.PERMISSION_DENIED, "not for you")] * 2
    ran = await run("vm", "stop", "web1", "web2", "--no-wait")
    assert (ran.code, ran.out) == (4, "")
    assert ran.err.startswith("blixard: error: web1, web2: not for you\n")
    denied, gone = (BlixardError(code, "no") for code in (Code.PERMISSION_DENIED, Code.INTERNAL))
    cluster.scripted = [gone, denied]
    assert (await run("vm", "stop", "web1", "web2", "--no-wait")).code == 4


async def test_they_go_side_by_side_but_not_all_at_once(
    run: Run, cluster: ApiNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"vm{number}" for number in range(2 * MAX_CONCURRENCY)]
    await asyncio.gather(*(cluster.add_vm(name, running=False) for name in names))
    together, unary = asyncio.Barrier(MAX_CONCURRENCY), cluster.unary
    under_way: list[int] = [0]

    async def met(call: Any) -> object:
        under_way.append(under_way[-1] + 1)
        async with asyncio.timeout(60):
            await together.wait()
        reply = await unary(call)
        under_way.append(under_way[-1] - 1)
        return reply

    monkeypatch.setattr(cluster, "unary", met)
    assert (await run("vm", "stop", "--no-wait", *names)).code == 0
    assert max(under_way) == MAX_CONCURRENCY


async def test_without_the_cluster_only_after_a_warning(run: Run, cluster: ApiNode) -> None:
    ran = await run("vm", "start", "web1", "web2", "--alone")
    assert (ran.code, ran.out) == (2, "")
    assert "nobody knows whether another host runs web1, web2 by now" in ran.err
    assert cluster.names() == []
    cluster.answer("StartVmAlone", r.VmReply(vm=cluster.vms["web1"]))
    ran = await run("vm", "start", "web1", "--alone", "--yes")
    assert ran == (0, "web1 was started\n", "")
    assert cluster.names() == ["StartVmAlone"]
