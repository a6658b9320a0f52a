"""``blixard node``, from its arguments to what it prints."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal

import pytest

from blixard.cli.views.records import cluster_details
from blixard.model.cluster import Node
from blixard.model.operation import Unmovable
from blixard.model.placement import NodeState
from blixard.model.requests import GetClusterStatusReply, HealthCheckReply, Returning
from blixard.model.vm import Vm, VmSpec
from tests.cli.conftest import Run, Spawn
from tests.support.memory_cluster import MemoryCluster

DRAIN = ("node", "drain", "demo1")


@pytest.fixture(autouse=True)
def vms(cluster: MemoryCluster) -> None:
    for name in ("web1", "web2"):
        cluster.vms[name] = Vm(spec=VmSpec(name=name), node="demo1", home="demo1")


async def test_a_drain_tells_of_each_vm_and_then_of_itself(
    run: Run, cluster: MemoryCluster
) -> None:
    cluster.nodes.warnings = ("VM db1 is off, and stays there",)
    ran = await run(*DRAIN, "--reason", "new kernel", "--deadline", "30m", "--at-once", "1")
    assert ran == (
        0,
        "web1 is on demo2\nweb2 is on demo2\ndrain of demo1 is done in 93.0 s: all is well\n",
        "blixard: warning: VM db1 is off, and stays there\n",
    )
    asked = cluster.calls[0].request
    assert (asked.reason, asked.deadline_seconds, asked.at_once) == ("new kernel", 1800, 1)
    assert (asked.unmovable, asked.all_vms, asked.force, asked.dry_run) == (
        Unmovable.REFUSE,
        *(False, False, False),
    )


async def test_a_plan_says_what_would_become_of_each_vm(run: Run, cluster: MemoryCluster) -> None:
    cluster.nodes.stuck = {"web2": "no other node has network lan"}
    ran = await run("node", "plan", "demo1")
    assert ran.out == (
        "drain of demo1: 1 VM would move, 1.0 GiB, about 90 s; 1 VM would not\n"
        " VM    HOW            TO     SIZE     WHY\n"
        " web1  while it runs  demo2  1.0 GiB  -\n"
        " web2  stays          -      -        no other node has network lan\n"
    )
    assert not cluster.operations.found
    ran = await run(*DRAIN, "--dry-run")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err == (
        "blixard: error: unmovable: node demo1 cannot be emptied: no other node has network lan\n"
        "hint: blixard node plan demo1 shows all of them; --unmovable shut_down or leave goes on "
        "without those\n"
    )
    ran = await run(*DRAIN, "--unmovable", "leave", "-o", "json")
    assert [step["state"] for step in json.loads(ran.out)["steps"]] == ["done", "done"]


async def test_an_empty_node_is_cordoned(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("node", "drain", "demo2")
    assert ran.out == "no guest is on demo2: it is cordoned\n"


async def test_a_drain_goes_on_without_its_caller_and_is_taken_up_again(
    spawn: Spawn, run: Run, cluster: MemoryCluster
) -> None:
    cluster.operations.held = cluster._until_cancelled
    process = await spawn(*DRAIN)
    await cluster.held.wait()
    process.send_signal(signal.SIGINT)
    _, err = await process.communicate()
    assert process.returncode == 130
    assert err.decode() == (
        "drain of demo1 goes on: blixard operation follow 0000000a shows how far it is, blixard "
        "operation cancel 0000000a ends it, and has demo1 take VMs again\n"
    )
    assert "goes on: blixard operation follow 0000000a" in (await run(*DRAIN, "--detach")).out
    cluster.operations.held = None
    ran = await run(*DRAIN)
    assert ran.err == "that is under way already, as operation 0000000a\n"
    assert ran.out.endswith("drain of demo1 is done in 93.0 s: all is well\n")


async def test_a_terminal_shows_a_bar_and_a_line_for_each_vm_on_its_way(
    spawn: Spawn, cluster: MemoryCluster
) -> None:
    cluster.operations.held = cluster._until_cancelled
    outer, inner = pty.openpty()
    process = await spawn(*DRAIN, stdin=inner, stderr=inner)
    os.close(inner)
    seen = b""
    while "web1 → demo2".encode() not in seen:
        seen += await asyncio.to_thread(os.read, outer, 4096)
    assert "drain of demo1  ░░░" in seen.decode()
    assert "0 of 2 VMs" in seen.decode()
    process.send_signal(signal.SIGINT)
    while b"blixard operation cancel" not in seen:
        seen += await asyncio.to_thread(os.read, outer, 4096)
    assert await process.wait() == 130
    os.close(outer)


async def test_vms_return(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("node", "return", "demo1", "--all")
    assert ran.out == "no VM is to return to demo1\n"
    assert cluster.calls[0].request.which is Returning.ALL
    await run(*DRAIN)
    cluster.vms["web1"] = Vm(spec=VmSpec(name="web1"), node="demo2", home="demo1")
    ran = await run("node", "return", "demo1")
    assert ran.out == "web1 is on demo1\nreturn of VMs to demo1 is done in 93.0 s: all is well\n"


async def test_nodes_are_cordoned_listed_and_shown(run: Run) -> None:
    ran = await run("node", "cordon", "demo2", "--reason", "fan")
    assert ran.out == "demo2 takes no new VMs, and starts none\n"
    assert (await run("node", "list")).out == (
        " NAME   STATE     VMS  MEMORY            VCPUS    DISK FREE       VERSION  WHY\n"
        " demo1  active    0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        -\n"
        " demo2  cordoned  0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        fan\n"
    )
    ran = await run("node", "show", "demo2")
    assert " state         cordoned\n why           fan\n" in ran.out
    assert (await run("node", "list", "-q")).out == "demo1\ndemo2\n"
    assert (await run("node", "uncordon", "demo2")).out == "demo2 takes VMs\n"
    ran = await run("node", "show", "demo3")
    assert (ran.code, ran.err.splitlines()[0]) == (
        1,
        "blixard: error: name: there is no node demo3",
    )


async def test_operations_with_several_vms_are_listed_shown_and_cancelled(
    run: Run, cluster: MemoryCluster
) -> None:
    await run(*DRAIN, "--detach")
    assert (await run("operation", "list")).out == (
        " ID        VM          FROM   TO  STATE      COPIED          LEFT  BEGUN"
        "                    MESSAGE\n"
        " 0000000a  0 of 2 VMs  demo1  -   preparing  0 B of 2.0 GiB  90 s  "
        "2027-01-15 08:00:00 UTC  -\n"
    )
    ran = await run("operation", "show", "demo1")
    assert " what                 drain of demo1\n" in ran.out
    assert " web1  while it runs  demo2  1.0 GiB  waiting  -\n" in ran.out
    ran = await run("operation", "cancel", "0000000a", "--no-wait")
    assert ran.out == "drain of demo1 is to end\n"


async def test_the_cluster_is_balanced_when_it_is_said_so(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("cluster", "balance")
    assert (ran.code, cluster.calls) == (2, [])
    ran = await run("cluster", "balance", "--dry-run", "--moves", "1")
    assert ran.out == (
        "balancing: 1 VM would move, 1.0 GiB, about 90 s\n"
        " VM    HOW            TO     SIZE     WHY\n"
        " web1  while it runs  demo2  1.0 GiB  -\n"
    )
    ran = await run("cluster", "balance", "--apply")
    assert ran.out == "web1 is on demo2\nbalancing is done in 93.0 s: all is well\n"
    cluster.vms.clear()
    ran = await run("cluster", "balance", "--apply")
    assert ran.out == "the load is even: no move would help enough\n"


def test_the_status_of_the_cluster_names_those_that_take_no_vms() -> None:
    nodes = (
        Node(name="demo1"),
        Node(name="demo2", state=NodeState.DRAINED, reason="new kernel"),
        Node(name="demo3", state=NodeState.CORDONED),
    )
    shown = cluster_details(
        GetClusterStatusReply(cluster_id="c0ffee", nodes=nodes), HealthCheckReply(healthy=True), ()
    )
    (line,) = [line for line in shown.splitlines() if "take no VMs" in line]
    assert line.endswith("  demo2 (drained: new kernel), demo3 (cordoned)")
