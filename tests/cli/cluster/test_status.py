"""``blixard status`` lists the daemon's problems, and the advised commands resolve them."""

from __future__ import annotations

import json

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.problem import Problem, Severity
from blixard.security.identity import local
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.remedies import advised_commands, find

LIST = "ProblemService/ListProblems", r.ListProblemsRequest()


async def listed(run: Run) -> list[Problem]:
    result = await run("status", "-o", "json")
    assert result.code == 0, result
    return msgspec.convert(json.loads(result.out)["problems"], list[Problem])


async def follow_remedy(run: Run, kind: str, subject: str) -> None:
    problem = find(await listed(run), kind, subject)
    assert problem
    for arguments in advised_commands(problem.remedy):
        result = await run(*arguments)
        assert result.code == 0, result
    assert not find(await listed(run), kind, subject)


async def crash(cluster: ApiNode, name: str) -> None:
    await cluster.add_vm(name)
    await cluster.node.backend.crash(cluster.node.vm(name).uuid)
    await cluster.node.until(lambda: cluster.node.vm(name).state == "failed")


async def test_a_failed_vm_on_a_cordoned_node_is_started(run: Run, cluster: ApiNode) -> None:
    await crash(cluster, "web1")
    await run("node", "cordon", "n1")
    await follow_remedy(run, "vm_down", "vm/web1")
    assert cluster.node.vm("web1").state == "running"


async def test_a_cordon_and_a_pending_restart_are_resolved(run: Run, cluster: ApiNode) -> None:
    await cluster.add_vm("web1")
    await run("vm", "update", "web1", "--graphics", "vnc")
    await run("node", "cordon", "n1", "--reason", "new kernel")
    assert "n1 is cordoned, and accepts no VMs\n          new kernel" in (await run("status")).out
    await follow_remedy(run, "node_cordoned", "node/n1")
    await follow_remedy(run, "vm_restart_required", "vm/web1")


async def test_the_metric_has_a_series_while_a_problem_lasts(run: Run, cluster: ApiNode) -> None:
    labels = 'kind="vm_down",severity="critical",subject="vm/web1",tenant="default"'
    series = f"blixard_cluster_problem{{{labels}}} 1.0".encode()
    await crash(cluster, "web1")
    assert series in await cluster.metrics_text(local())
    await follow_remedy(run, "vm_down", "vm/web1")
    assert series not in await cluster.metrics_text(local())


async def test_tenants_and_policies_hide_problems(run: Run, cluster: ApiNode) -> None:
    async def sees_vm(*tenants: str) -> bool:
        reply = await cluster.node.call(*LIST, role=Role.VIEWER, tenants=tenants)
        return bool(find(reply.problems, "vm_down", "vm/web1"))

    await crash(cluster, "web1")
    assert [await sees_vm(), await sees_vm("default"), await sees_vm("acme")] == [True, True, False]
    policy = cluster.node.root / "policy.cedar"
    policy.write_text('forbid (principal, action == Action::"VmService/ListVms", resource);')
    assert (await run("policy", "set", "no-list", str(policy))).code == 0
    assert not await sees_vm()


async def test_many_problems_of_one_kind_are_shortened(run: Run, cluster: ApiNode) -> None:
    down = Problem(kind="later_kind", severity=Severity.CRITICAL, detail="why", remedy="act")
    problems = tuple(replace(down, summary=f"vm{number} is down") for number in range(7))
    cluster.answer("ListProblems", r.ListProblemsReply(problems=problems))
    assert (await run("status")).out.endswith(
        "critical  vm4 is down\n"
        "          why\n"
        "          -> act\n"
        "          and 2 more of the kind later_kind: blixard status --all\n"
    )
    assert "vm6 is down" in (await run("status", "--all")).out


async def test_unknown_problems_are_not_reported_as_none(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListProblems", BlixardError(Code.PERMISSION_DENIED, "a policy forbids it"))
    result = await run("status")
    assert (result.code, "unknown: a policy forbids it" in result.out) == (0, True)
    assert json.loads((await run("status", "-o", "json")).out)["problems"] is None


async def test_the_maintenance_lock_is_shown_and_released(run: Run, cluster: ApiNode) -> None:
    acquire = ("node", "lock", "acquire", "alice", "--node", "n1")
    assert "would lose its quorum without n1" in (await run(*acquire)).err
    assert (await run(*acquire, "--allow-quorum-loss")).code == 0
    assert (await run("node", "lock", "release", "bob")).code != 0
    for command in ("status", "node lock show", "node lock renew alice"):
        assert "alice holds the maintenance lock for n1" in (await run(*command.split())).out
    await follow_remedy(run, "maintenance_lock", "cluster")
