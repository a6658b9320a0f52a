"""``blixard vm stop`` and the other power commands, with several VMs."""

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
async def test_one_line_per_vm_in_argument_order(run: Run, verb: str, state: str) -> None:
    yes = ("--yes", "--force") if verb == "delete" else ()
    result = await run("vm", verb, "web3", "web1", "web3", *yes)
    assert result == (0, f"web3 is {state}\nweb1 is {state}\n", "")


async def test_json_is_a_list_only_for_several_names(run: Run) -> None:
    several = json.loads((await run("vm", "start", "web1", "web2", "-o", "json")).out)
    assert [vm["spec"]["name"] for vm in several] == ["web1", "web2"]
    single = json.loads((await run("vm", "start", "web1", "-o", "json")).out)
    assert single["spec"]["name"] == "web1"


async def test_unknown_names_do_not_stop_the_other_vms(run: Run) -> None:
    assert await run("vm", "start", "wbe1", "web2", "other", "web3") == (
        1,
        "web2 is running on n1\nweb3 is running on n1\n",
        "blixard: error: name: there is no VM wbe1\nhint: did you mean web1? (blixard vm list)\n"
        "blixard: error: name: there is no VM other\nhint: blixard vm list\n",
    )


async def test_equal_errors_are_merged_and_the_worst_exit_code_wins(
    run: Run, cluster: ApiNode
) -> None:
    cluster.scripted = [BlixardError(Code.PERMISSION_DENIED, "not for you")] * 2
    result = await run("vm", "stop", "web1", "web2", "--no-wait")
    assert (result.code, result.out) == (4, "")
    assert result.err.startswith("blixard: error: web1, web2: not for you\n")
    denied, gone = (BlixardError(code, "no") for code in (Code.PERMISSION_DENIED, Code.INTERNAL))
    cluster.scripted = [gone, denied]
    assert (await run("vm", "stop", "web1", "web2", "--no-wait")).code == 4


async def test_concurrency_is_limited(
    run: Run, cluster: ApiNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"vm{number}" for number in range(2 * MAX_CONCURRENCY)]
    await asyncio.gather(*(cluster.add_vm(name, running=False) for name in names))
    barrier, unary = asyncio.Barrier(MAX_CONCURRENCY), cluster.unary
    in_flight: list[int] = [0]

    async def counting_unary(call: Any) -> object:
        in_flight.append(in_flight[-1] + 1)
        async with asyncio.timeout(60):
            await barrier.wait()
        reply = await unary(call)
        in_flight.append(in_flight[-1] - 1)
        return reply

    monkeypatch.setattr(cluster, "unary", counting_unary)
    assert (await run("vm", "stop", "--no-wait", *names)).code == 0
    assert max(in_flight) == MAX_CONCURRENCY


async def test_start_alone_requires_confirmation(run: Run, cluster: ApiNode) -> None:
    result = await run("vm", "start", "web1", "web2", "--alone")
    assert (result.code, result.out) == (2, "")
    assert "it is unknown whether another host already runs web1, web2" in result.err
    assert cluster.names() == []
    cluster.answer("StartVmAlone", r.VmReply(vm=cluster.vms["web1"]))
    result = await run("vm", "start", "web1", "--alone", "--yes")
    assert result == (0, "web1 was started\n", "")
    assert cluster.names() == ["StartVmAlone"]
