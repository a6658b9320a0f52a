"""``blixard cluster``."""

from __future__ import annotations

import json
from pathlib import Path

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import MemberClock, MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.security import enrolment
from blixard.services.base.call import Call
from blixard.services.problems.facts import Facts
from blixard.services.problems.nodes import clock_skew
from blixard.state.nodes.state_backup import unpack
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.replies import member, members


async def test_cluster_status_output(run: Run, cluster: ApiNode) -> None:
    behind = member("demo3", MemberState.UNREACHABLE, missing_entries=12)
    cluster.answer("ListMembers", members(member("demo2"), behind))
    assert (await run("cluster", "status")).out == (
        " leader         demo1\n"
        " voters         3; one more failure loses quorum\n"
        " feature level  3\n"
        "\n"
        " NAME   ROLE   STATE        BEHIND  CLOCK  ADDRESS     VERSION  JOINED\n"
        " demo1  voter  ready        -       -      demo1:7002  0.3.0    -\n"
        " demo2  voter  ready        -       -      demo2:7002  0.3.0    -\n"
        " demo3  voter  unreachable  12      -      demo3:7002  0.3.0    -\n"
    )
    as_json = json.loads((await run("cluster", "status", "-o", "json")).out)
    assert (as_json["leader"], as_json["members"][2]["state"]) == ("demo1", "unreachable")
    assert (await run("cluster", "status", "-q")).out == "demo1\ndemo2\ndemo3\n"
    status = (await run("status")).out
    assert "demo1, demo2, demo3 (unreachable)\n" in status


def answer_with_clocks(cluster: ApiNode, reply: r.ListMembersReply) -> None:
    facts = Facts(state=cluster.node.state, node="demo1", now_ms=0, members=reply.members)
    cluster.answer("ListMembers", reply)
    cluster.answer("ListProblems", r.ListProblemsReply(problems=tuple(clock_skew(facts))))


async def test_a_wrong_clock_is_shown_with_its_remedy(run: Run, cluster: ApiNode) -> None:
    wrong = member("demo2", clock=MemberClock(ahead_ms=-21_600_000, wrong=True))
    answer_with_clocks(cluster, members(wrong, member("demo3", clock=MemberClock(ahead_ms=40))))
    out = (await run("cluster", "status")).out
    assert " -6 h " in out
    assert " +0.0 s " in out
    assert "the clock of demo2 is 6 h behind the clocks of most voters" in out
    assert "-> on demo2, run 'timedatectl" in out
    assert "demo2 (clock -6 h)" in (await run("status")).out


async def test_clock_skew_without_a_quorum_blames_neither_node(run: Run, cluster: ApiNode) -> None:
    ahead = member("demo3", clock=MemberClock(ahead_ms=3_600_000))
    answer_with_clocks(cluster, members(member("demo2", clock=MemberClock()), ahead))
    out = (await run("cluster", "status")).out
    assert "the clock of demo3 is 60 min ahead of the clock of demo2, and no majority" in out


async def test_status_explains_why_there_is_no_leader(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListMembers", members(member("demo2"), leader=""))
    out = (await run("cluster", "status")).out
    assert "none: no quorum until 2 of 2 voters can reach each other" in out
    cluster.answer("ListMembers", members(member("demo2", MemberState.UNREACHABLE), leader=""))
    out = (await run("cluster", "status")).out
    assert " leader         unknown: this node is partitioned, or all other nodes are down" in out


async def test_locate_sets_and_checks_member_addresses(run: Run, cluster: ApiNode) -> None:
    async def locate(call: Call) -> r.LocateMemberReply:
        reachable = call.request.name == "demo2"
        return r.LocateMemberReply(
            error="" if reachable else f"cannot reach {call.request.address}"
        )

    cluster.override("LocateMember", locate)
    cluster.answer(
        "ListMembers", members(member("demo2"), member("demo3", MemberState.UNREACHABLE))
    )
    reported = await run("cluster", "locate", "demo2=fd00::2")
    assert (reported.code, reported.out) == (0, "demo2 responds at [fd00::2]:7002\n")
    reported = await run("cluster", "locate", "demo2=192.0.2.2:9", "demo3=three")
    assert reported.code == 1
    assert reported.out == (
        "demo2 responds at 192.0.2.2:9\ndemo3 does not respond yet: cannot reach three:7002\n"
    )
    assert (await run("cluster", "locate", "demo2")).code == 2


async def test_demote_promote_and_transfer_leadership(run: Run, cluster: ApiNode) -> None:
    await cluster.add_node(2, MemberRole.VOTER)
    # A node completes a demotion at once, so the state before completion is scripted.
    demoted = member("n2", role=MemberRole.LEARNER)
    cluster.answer("SetMemberRole", r.MemberReply(member=demoted))
    cluster.answer("ListMembers", members(demoted))
    result = await run("cluster", "demote", "n2")
    assert cluster.request("SetMemberRole").role is MemberRole.LEARNER
    assert result.out.startswith("n2 will be a learner; blixard cluster status shows")
    assert "voter, to be learner" in (await run("cluster", "status")).out
    cluster.restore("SetMemberRole")
    assert (await run("cluster", "promote", "n2")).out == "n2 will be a voter\n"
    assert (await run("cluster", "transfer", "n2")).out == "n2 is the leader\n"
    assert cluster.node.log.leader == 2
    cluster.node.log.lead(1)
    unknown = await run("cluster", "promote", "demo9")
    assert (unknown.code, unknown.err.splitlines()[-1]) == (1, "hint: blixard cluster status")


async def test_removing_a_member_with_vms_requires_data_lost(run: Run, cluster: ApiNode) -> None:
    await cluster.add_node(2)
    await cluster.node.apply("web1", image="tiny-debian:1", on_node="n2")
    assert (await run("cluster", "remove", "n2")).code == 2, "there is no terminal to confirm on"
    result = await run("cluster", "remove", "n2", "--yes")
    assert (result.code, "--data-lost discards the node's local data" in result.err) == (1, True)
    assert "hint: blixard node drain n2 --all migrates the VMs away" in result.err
    result = await run("cluster", "remove", "n2", "--yes", "--data-lost")
    assert result.out.startswith("n2 is removed.")
    assert set(cluster.node.state.members) == {"n1"}


async def test_removal_warns_of_losses_if_its_dry_run_fails(run: Run, cluster: ApiNode) -> None:
    await cluster.add_node(2)
    cluster.answer("RemoveMember", BlixardError(Code.FAILED_PRECONDITION, "not now"))
    result = await run("cluster", "remove", "n2", "--data-lost")
    assert "delete the VMs and volumes that have no other copy?" in result.err


async def test_enrolment_tokens_are_created_listed_and_revoked(run: Run, cluster: ApiNode) -> None:
    cluster.edit("GetClusterStatus", lambda reply: replace(reply, ca_sha256="ab" * 32))
    result = await run("cluster", "token", "create")
    shown = enrolment.parse(result.out.strip())
    assert shown.pins("ab" * 32), "the token pins the cluster's CA"
    assert shown.secret not in result.err
    assert "it admits one host as a voter" in result.err
    result = await run("cluster", "token", "create", "--uses", "3", "--ttl", "2d", "-o", "json")
    assert json.loads(result.out)["role"] == "agent"
    requested = cluster.request("CreateEnrolment")
    assert (requested.uses, requested.ttl_seconds, requested.role) == (3, 172_800, None)
    await run("cluster", "token", "create", "--role", "learner")
    assert cluster.request("CreateEnrolment").role is MemberRole.LEARNER
    assert (await run("cluster", "token", "revoke", shown.id, "--yes")).out == (
        f"{shown.id} is revoked\n"
    )
    listed = (await run("cluster", "token", "list", "--all")).out.splitlines()
    assert listed[1].split()[:4] == [shown.id, "voter", "revoked", "1"]
    assert listed[2].split()[1:4] == ["agent", "active", "3"]
    good = (await run("cluster", "token", "list", "-q")).out.split()
    assert good == [line.split()[0] for line in listed[2:]]


async def test_state_backup_is_written_atomically(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    file, cluster_id = tmp_path / "state.backup", cluster.node.state.cluster_id
    result = await run("cluster", "backup", str(file))
    assert result.out.startswith(f"the cluster state is saved to {file} (")
    assert (unpack(file.read_bytes()).cluster_id, file.stat().st_mode & 0o077) == (cluster_id, 0)
    again = await run("cluster", "backup", str(file))
    assert (again.code, "hint: --force replaces the file" in again.err) == (1, True)
    cluster.edit("BackupState", lambda part: replace(part, data=part.data[:-1]))
    result = await run("cluster", "backup", str(file), "--force")
    assert (result.code, "the backup was corrupted in transit" in result.err) == (1, True)
    assert unpack(file.read_bytes()).cluster_id == cluster_id
    assert list(tmp_path.glob(".state*")) == []
