"""``blixard cluster``."""

from __future__ import annotations

import json
from pathlib import Path

from blixard.model.cluster import MemberClock, MemberState
from blixard.model.member import MemberRole
from blixard.security import enrolment
from blixard.state.nodes.state_backup import unpack
from tests.cli.conftest import Run
from tests.support.memory_cluster import MemoryCluster


async def test_members_to_the_letter(run: Run, cluster: MemoryCluster) -> None:
    cluster.membership.add("demo2")
    cluster.membership.add("demo3", MemberState.UNREACHABLE, missing_entries=12)
    assert (await run("cluster", "status")).out == (
        " leader         demo1\n"
        " voters         3; none may fail now\n"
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


async def test_a_wrong_clock_is_shown_with_its_remedy(run: Run, cluster: MemoryCluster) -> None:
    cluster.membership.add("demo2", clock=MemberClock(ahead_ms=-21_600_000, wrong=True))
    cluster.membership.add("demo3", clock=MemberClock(ahead_ms=40))
    out = (await run("cluster", "status")).out
    assert " -6 h " in out
    assert " +0.0 s " in out
    assert "the clock of demo2 is 6 h behind those of most voters  -> on demo2: timedatectl" in out
    assert "demo2 (clock -6 h)" in (await run("status")).out


async def test_of_two_clocks_nobody_says_which_is_wrong(run: Run, cluster: MemoryCluster) -> None:
    cluster.membership.add("demo2", clock=MemberClock())
    cluster.membership.add("demo3", clock=MemberClock(ahead_ms=3_600_000))
    out = (await run("cluster", "status")).out
    assert "the clock of demo3 is 60 min ahead of that of demo2, and no majority" in out


async def test_a_cluster_without_a_leader_says_what_it_needs(
    run: Run, cluster: MemoryCluster
) -> None:
    cluster.membership.add("demo2")
    cluster.membership.leader = ""
    out = (await run("cluster", "status")).out
    assert "nobody: nothing is decided until 2 of 2 voters reach each other" in out
    cluster.membership.add("demo2", MemberState.UNREACHABLE)
    out = (await run("cluster", "status")).out
    assert " leader         none that this member reaches: it is cut off, or all others are" in out


async def test_a_node_is_told_where_others_are(run: Run, cluster: MemoryCluster) -> None:
    cluster.membership.add("demo2")
    cluster.membership.add("demo3", MemberState.UNREACHABLE)
    told = await run("cluster", "locate", "demo2=fd00::2")
    assert (told.code, told.out) == (0, "demo2 answers at [fd00::2]:7002\n")
    told = await run("cluster", "locate", "demo2=192.0.2.2:9", "demo3=three")
    assert told.code == 1
    assert told.out == (
        "demo2 answers at 192.0.2.2:9\ndemo3 does not answer yet: cannot reach three:7002\n"
    )
    assert (await run("cluster", "locate", "demo2")).code == 2


async def test_votes_and_leadership(run: Run, cluster: MemoryCluster) -> None:
    cluster.membership.add("demo2")
    ran = await run("cluster", "demote", "demo2")
    assert ran.out.startswith("demo2 is to be a learner; blixard cluster status shows")
    assert "voter, to be learner" in (await run("cluster", "status")).out
    assert (await run("cluster", "promote", "demo2")).out == "demo2 is to be a voter\n"
    assert (await run("cluster", "transfer", "demo2")).out == "demo2 leads\n"
    assert cluster.membership.leader == "demo2"
    unknown = await run("cluster", "promote", "demo9")
    assert (unknown.code, unknown.err.splitlines()[-1]) == (1, "hint: blixard cluster status")


async def test_a_member_with_vms_goes_only_with_them(run: Run, cluster: MemoryCluster) -> None:
    cluster.membership.add("demo2")
    assert (await run("cluster", "remove", "demo2")).code == 2, "nobody is there to say yes"
    ran = await run("cluster", "remove", "demo2", "--yes")
    assert (ran.code, "--data-lost gives them up for good" in ran.err) == (1, True)
    assert "hint: blixard node drain demo2 --all moves VMs away" in ran.err
    ran = await run("cluster", "remove", "demo2", "--yes", "--data-lost")
    assert ran.out.startswith("demo2 is removed.")
    assert set(cluster.membership.members) == {"demo1"}


async def test_enrolment_tokens(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("cluster", "token", "create")
    shown = enrolment.parse(ran.out.strip())
    assert shown.pins("ab" * 32), "it names the cluster's CA"
    assert shown.secret not in ran.err
    assert "it makes one host a voter" in ran.err
    ran = await run("cluster", "token", "create", "--uses", "3", "--ttl", "2d", "-o", "json")
    assert json.loads(ran.out)["role"] == "learner"
    asked = cluster.membership.requested[-1]
    assert (asked.uses, asked.ttl_seconds, asked.role) == (3, 172_800, None)
    await run("cluster", "token", "create", "--role", "learner")
    assert cluster.membership.requested[-1].role is MemberRole.LEARNER
    assert (await run("cluster", "token", "revoke", shown.id, "--yes")).out == (
        f"{shown.id} is revoked\n"
    )
    listed = (await run("cluster", "token", "list", "--all")).out.splitlines()
    assert listed[1].split()[:4] == [shown.id, "voter", "revoked", "1"]
    assert listed[2].split()[1:4] == ["learner", "active", "3"]
    good = (await run("cluster", "token", "list", "-q")).out.split()
    assert good == [line.split()[0] for line in listed[2:]]


async def test_a_backup_is_whole_or_not_there(
    run: Run, cluster: MemoryCluster, tmp_path: Path
) -> None:
    file = tmp_path / "state.backup"
    ran = await run("cluster", "backup", str(file))
    assert ran.out.startswith(f"the state is in {file} (")
    assert (unpack(file.read_bytes()).cluster_id, file.stat().st_mode & 0o077) == ("c0ffee", 0)
    again = await run("cluster", "backup", str(file))
    assert (again.code, "hint: --force replaces it" in again.err) == (1, True)
    cluster.backup = cluster.backup[:-1]
    ran = await run("cluster", "backup", str(file), "--force")
    assert (ran.code, "did not arrive as it was sent" in ran.err) == (1, True)
    assert unpack(file.read_bytes()).cluster_id == "c0ffee"
    assert list(tmp_path.glob(".state*")) == []
