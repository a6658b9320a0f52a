"""``blixard node``: requests and output."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
from functools import partial
from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    Operation,
    OperationKind,
    OperationState,
    OperationStep,
    PlannedWay,
    Progress,
    StepState,
    Unmovable,
)
from blixard.model.requests import Returning
from blixard.model.vm import DesiredState
from blixard.services.base.call import Call
from tests.cli.conftest import Run, Spawn
from tests.support import replies
from tests.support.api_node import STALL, ApiNode

DRAIN = ("node", "drain", "demo1")


def step(name: str, target: str = "demo2") -> OperationStep:
    return OperationStep(name=name, target=target, bytes=1 << 30)


def plan(kind: OperationKind, *steps: OperationStep, **fields: Any) -> Operation:
    return Operation(
        id="0000000a",
        kind=kind,
        progress=Progress(bytes_total=sum(step.bytes for step in steps)),
        seconds_left=90,
        created_at_ms=replies.CREATED_MS,
        since_ms=replies.CREATED_MS,
        steps=steps,
        **fields,
    )


def updates(operation: Operation) -> list[r.OperationReply]:
    """Return the FollowOperation stream of an operation whose steps succeed one at a time."""
    history = [operation]
    steps = list(operation.steps)
    for index, pending in enumerate(operation.steps):
        for state in () if pending.state is StepState.DONE else (StepState.RUNNING, StepState.DONE):
            steps[index] = replace(pending, state=state)
            history.append(
                replace(operation, state=OperationState.TRANSFERRING, steps=tuple(steps))
            )
    since_ms = replies.CREATED_MS + 93_000
    done = replace(history[-1], state=OperationState.COMPLETED, since_ms=since_ms)
    history.append(replace(done, message="all VMs migrated"))
    return [r.OperationReply(operation=update) for update in history]


def script(cluster: ApiNode, method: str, operation: Operation, *warnings: str) -> None:
    """Make a method start an operation that succeeds."""
    cluster.answer(method, r.PlanReply(operation=operation, changed=True, warnings=warnings))
    cluster.answer("FollowOperation", *updates(operation))


DRAINING = plan(OperationKind.DRAIN_NODE, step("web1"), step("web2"), source="demo1")


async def test_drain_reports_each_vm_and_a_summary(run: Run, cluster: ApiNode) -> None:
    script(cluster, "DrainNode", DRAINING, "VM db1 is stopped and stays on demo1")
    result = await run(*DRAIN, "--reason", "new kernel", "--deadline", "30m", "--at-once", "1")
    assert result == (
        0,
        "web1 is on demo2\nweb2 is on demo2\ndrain of demo1 is done in 93.0 s: all VMs migrated\n",
        "blixard: warning: VM db1 is stopped and stays on demo1\n",
    )
    requested = cluster.calls[0].request
    assert (requested.reason, requested.deadline_seconds, requested.at_once) == (
        "new kernel",
        1800,
        1,
    )
    assert (requested.unmovable, requested.all_vms, requested.force, requested.dry_run) == (
        Unmovable.REFUSE,
        *(False, False, False),
    )


async def test_plan_shows_the_action_for_each_vm(run: Run, cluster: ApiNode) -> None:
    reason = "no other node has network lan"
    stays = OperationStep(name="web2", way=PlannedWay.LEAVE, reason=reason, state=StepState.DONE)
    operation = plan(OperationKind.DRAIN_NODE, step("web1"), stays, source="demo1")
    script(cluster, "DrainNode", replace(operation, id=""))
    result = await run("node", "plan", "demo1")
    assert result.out == (
        "drain of demo1: 1 VM would migrate, 1.0 GiB, about 90 s; 1 VM would not\n"
        " VM    HOW    TO     SIZE     WHY\n"
        " web1  live   demo2  1.0 GiB  -\n"
        " web2  stays  -      -        no other node has network lan\n"
    )
    request = cluster.request("DrainNode")
    assert (request.dry_run, request.unmovable) == (True, Unmovable.LEAVE)
    message = f"node demo1 cannot be drained: {reason}"
    cluster.answer("DrainNode", BlixardError(Code.FAILED_PRECONDITION, message, field="unmovable"))
    result = await run(*DRAIN, "--dry-run")
    assert cluster.request("DrainNode").unmovable is Unmovable.REFUSE
    assert (result.code, result.out) == (1, "")
    assert result.err == (
        "blixard: error: unmovable: node demo1 cannot be drained: no other node has network lan\n"
        "hint: blixard node plan demo1 lists all such VMs; --unmovable shut_down or "
        "--unmovable leave drains the node without migrating them\n"
    )
    script(cluster, "DrainNode", operation)
    result = await run(*DRAIN, "--unmovable", "leave", "-o", "json")
    assert cluster.request("DrainNode").unmovable is Unmovable.LEAVE
    assert [step["state"] for step in json.loads(result.out)["steps"]] == ["done", "done"]


async def test_an_unhealthy_node_is_shown_with_its_fault(run: Run, cluster: ApiNode) -> None:
    def with_fault(reply: r.ListNodesReply) -> r.ListNodesReply:
        return replace(reply, nodes=(replace(reply.nodes[0], faults=("the data disk is full",)),))

    cluster.edit("ListNodes", with_fault)
    for command in (("list",), ("show", "n1")):
        shown = (await run("node", *command)).out
        assert "active, unhealthy" in shown and "the data disk is full" in shown


async def test_an_empty_node_is_cordoned(run: Run, cluster: ApiNode) -> None:
    result = await run("node", "drain", "n1")
    assert result.out == "no guest is running on n1: the node is cordoned\n"


async def test_drain_continues_after_ctrl_c_and_can_be_reattached(
    spawn: Spawn, run: Run, cluster: ApiNode
) -> None:
    script(cluster, "DrainNode", DRAINING)
    cluster.answer("FollowOperation", *updates(DRAINING)[:2], STALL)
    process = await spawn(*DRAIN)
    await cluster.held.wait()
    process.send_signal(signal.SIGINT)
    _, err = await process.communicate()
    assert process.returncode == 130
    assert err.decode() == (
        "drain of demo1 is still in progress: blixard operation follow 0000000a shows its "
        "progress, blixard "
        "operation cancel 0000000a cancels it and lets demo1 accept VMs again\n"
    )
    cluster.answer("DrainNode", r.PlanReply(operation=DRAINING, changed=False))
    assert (
        "is still in progress: blixard operation follow 0000000a"
        in (await run(*DRAIN, "--detach")).out
    )
    cluster.answer("FollowOperation", *updates(DRAINING))
    result = await run(*DRAIN)
    assert result.err == "already in progress as operation 0000000a\n"
    assert result.out.endswith("drain of demo1 is done in 93.0 s: all VMs migrated\n")


async def test_terminal_shows_a_progress_bar_and_each_migrating_vm(
    spawn: Spawn, cluster: ApiNode
) -> None:
    script(cluster, "DrainNode", DRAINING)
    cluster.answer("FollowOperation", *updates(DRAINING)[:2], STALL)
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


async def test_node_return_says_that_no_vm_can_return(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ReturnVms", r.PlanReply(warnings=("VM web1 stays on node n2: no TCP path",)))
    result = await run("node", "return", "n1")
    assert result.out == "no VM can return to n1\n"
    assert "web1 stays on node n2" in result.err


async def test_node_return_migrates_vms_back(run: Run, cluster: ApiNode) -> None:
    result = await run("node", "return", "n1", "--all")
    assert result.out == "no VM needs to return to n1\n"
    assert cluster.calls[0].request.which is Returning.ALL
    script(
        cluster, "ReturnVms", plan(OperationKind.RETURN_VMS, step("web1", "demo1"), target="demo1")
    )
    result = await run("node", "return", "demo1")
    assert (
        result.out
        == "web1 is on demo1\nreturn of VMs to demo1 is done in 93.0 s: all VMs migrated\n"
    )


async def test_nodes_are_cordoned_listed_and_shown(run: Run, cluster: ApiNode) -> None:
    await cluster.add_node(2)
    await cluster.node.apply(
        "web1", image="tiny-debian:1", on_node="n2", state=DesiredState.STARTED
    )
    # The load depends on the host, and the version on the release.
    fixed = partial(replace, load=replies.NODES.nodes[0].load, version="")
    cluster.edit("ListNodes", lambda reply: replace(reply, nodes=tuple(map(fixed, reply.nodes))))
    result = await run("node", "cordon", "n2", "--reason", "fan")
    assert result.out == "n2 is cordoned: it accepts no new VMs and starts none\n"
    assert (await run("node", "list")).out == (
        " NAME  STATE     VMS  MEMORY            VCPUS    DISK FREE       VERSION  WHY\n"
        " n1    active    0    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        -\n"
        " n2    cordoned  1    3 GiB of 7.5 GiB  4 of 64  0 B of 1.0 GiB  -        fan\n"
    )
    result = await run("node", "show", "n2")
    assert " state         cordoned\n why           fan\n" in result.out
    assert (await run("node", "list", "-q")).out == "n1\nn2\n"
    assert (await run("node", "uncordon", "n2")).out == "n2 is uncordoned and accepts VMs\n"
    result = await run("node", "show", "demo3")
    assert (result.code, result.err.splitlines()[0]) == (
        1,
        "blixard: error: name: there is no node demo3",
    )


async def test_operations_with_several_vms_are_listed_shown_and_cancelled(
    run: Run, cluster: ApiNode
) -> None:
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(DRAINING,)))
    cluster.answer("GetOperation", r.OperationReply(operation=DRAINING))
    cluster.answer(
        "CancelOperation", r.OperationReply(operation=replace(DRAINING, cancelling=True))
    )
    assert (await run("operation", "list")).out == (
        " ID        VM          FROM   TO  STATE      COPIED          LEFT  BEGUN"
        "                    MESSAGE\n"
        " 0000000a  0 of 2 VMs  demo1  -   preparing  0 B of 2.0 GiB  90 s  "
        "2027-01-15 08:00:00 UTC  -\n"
    )

    async def list_by_node(call: Call) -> r.ListOperationsReply:
        return r.ListOperationsReply(operations=(DRAINING,) if call.request.node == "demo1" else ())

    cluster.override("ListOperations", list_by_node)
    result = await run("operation", "show", "demo1")
    assert " what                 drain of demo1\n" in result.out
    assert " web1  live  demo2  1.0 GiB  waiting  -\n" in result.out
    result = await run("operation", "cancel", "0000000a", "--no-wait")
    assert result.out == "drain of demo1 is being cancelled\n"


async def test_balance_requires_apply_or_dry_run(run: Run, cluster: ApiNode) -> None:
    result = await run("cluster", "balance")
    assert (result.code, cluster.calls) == (2, [])
    balancing = plan(OperationKind.BALANCE_CLUSTER, step("web1"))
    script(cluster, "BalanceCluster", replace(balancing, id=""))
    result = await run("cluster", "balance", "--dry-run", "--moves", "1")
    assert cluster.request("BalanceCluster").dry_run
    assert result.out == (
        "rebalance: 1 VM would migrate, 1.0 GiB, about 90 s\n"
        " VM    HOW   TO     SIZE     WHY\n"
        " web1  live  demo2  1.0 GiB  -\n"
    )
    script(cluster, "BalanceCluster", balancing)
    result = await run("cluster", "balance", "--apply")
    assert result.out == "web1 is on demo2\nrebalance is done in 93.0 s: all VMs migrated\n"
    cluster.restore("BalanceCluster")
    result = await run("cluster", "balance", "--apply")
    assert result.out == "the cluster is balanced: no migration would improve it enough\n"
