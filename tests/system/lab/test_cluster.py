"""A cluster of lab hosts that lose power, network, disk and membership.

Each test leaves the cluster healthy for the next test.
"""

from __future__ import annotations

import time
from asyncio import to_thread
from collections.abc import Iterator
from functools import partial

import pytest

from blixard.security import enrolment
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster, attempt_to_join
from tests.support.waiting import wait_until

# Building the base image takes minutes, once. After that, each test takes about a minute.
pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

MEMBERS = ("node1", "node2", "node3")
OUTSIDER = "node4"
SNAPSHOT_ENTRIES = 50  # the log retains a few times this many entries
DATA = "/var/lib/blixard"
NEW_CONFIG = (
    f"sed -i 's/^#snapshot_every_entries.*/snapshot_every_entries = {SNAPSHOT_ENTRIES}/' "
    "/etc/blixard/blixard.toml && systemctl restart blixardd"
)
# Commands that count events in a daemon's log.
SNAPSHOTS_INSTALLED = "journalctl -q -u blixardd | grep -c snapshot_installed || true"
REFUSALS = (
    "journalctl -q -u blixardd | grep -c '{name} (.*) is not a member of this cluster' || true"
)
# The small disk is a tmpfs, so the host must not lose power while it is in use.
ON_A_SMALL_DISK = (
    f"systemctl stop blixardd && cp -a {DATA} {DATA}.old && "
    f"mount -t tmpfs -o size=100m,mode=711 none {DATA} && cp -a {DATA}.old/. {DATA}/ && "
    "systemctl start blixardd"
)
ON_THE_OLD_DISK = (
    f"systemctl stop blixardd && rm -r {DATA}.old && cp -a {DATA} {DATA}.new && umount {DATA} && "
    f"rm -r {DATA} && mv {DATA}.new {DATA} && systemctl start blixardd"
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """Three members, and a fourth host that is a separate cluster."""
    lab = Lab("pytest-cluster")
    lab("down")
    try:
        lab("up", "--hosts", "4")
        for name in (*MEMBERS, OUTSIDER):
            lab.run_on(name, NEW_CONFIG)
        yield LabCluster(lab, MEMBERS, tmp_path_factory.mktemp("ca"))
        for name in MEMBERS:
            print(lab.run_on(name, "journalctl -q --no-pager -o cat -n 200 -u blixardd"))
    finally:
        lab("down")


def test_invalid_enrolment_tokens_are_refused(cluster: LabCluster) -> None:
    lab = cluster.lab
    short = cluster.create_enrolment_token("--ttl", "1s")
    good, revoked = (
        cluster.create_enrolment_token("--role", "learner"),
        cluster.create_enrolment_token(),
    )
    secret = enrolment.parse(revoked).secret
    lab.run_on(MEMBERS[0], f"blixard cluster token revoke --yes {enrolment.parse(revoked).id}")
    wrong = good.replace(enrolment.parse(good).secret, secret)
    time.sleep(1.5)  # let the short-lived token expire
    for token, reason in ((wrong, "is unknown"), (revoked, "was revoked"), (short, "has expired")):
        assert reason in attempt_to_join(lab, OUTSIDER, token, MEMBERS[1])
    assert not attempt_to_join(lab, OUTSIDER, good, MEMBERS[1])
    lab.run_on(MEMBERS[0], f"blixard cluster remove {OUTSIDER} --yes")
    assert "is used up" in attempt_to_join(lab, OUTSIDER, good, MEMBERS[1])
    assert [member["name"] for member in cluster.members(MEMBERS[0])] == list(MEMBERS)


async def test_leader_power_loss_under_load_loses_no_change(cluster: LabCluster) -> None:
    async with cluster.load() as load:
        await load.wait_for_rounds()
        leader = await to_thread(cluster.leader)
        await to_thread(cluster.lab, "kill", leader)
        await load.wait_for_rounds()
        await to_thread(cluster.lab, "start", leader)
        await to_thread(cluster.wait_converged)
        await load.wait_for_rounds()
    await cluster.check(load)


async def test_a_rolling_restart_fails_no_call(cluster: LabCluster) -> None:
    async with cluster.load() as load:
        for name in MEMBERS:
            await load.wait_for_rounds()
            await to_thread(cluster.lab.run_on, name, "systemctl restart blixardd")
            await to_thread(cluster.wait_converged)
        await load.wait_for_rounds()
    await cluster.check(load)


async def test_member_partitioned_beyond_log_retention_installs_a_snapshot(
    cluster: LabCluster,
) -> None:
    lab, leader = cluster.lab, await to_thread(cluster.leader)
    isolated = next(name for name in MEMBERS if name != leader)
    before = int(await to_thread(lab.run_on, isolated, SNAPSHOTS_INSTALLED))
    async with cluster.load() as load:
        await to_thread(lab, "cut", isolated)
        load.targets.remove(isolated)
        await load.wait_for_rounds(rounds=2 * SNAPSHOT_ENTRIES)
        await to_thread(lab, "heal")
        await to_thread(cluster.wait_converged)
        load.targets.append(isolated)
        await load.wait_for_rounds()
    assert int(await to_thread(lab.run_on, isolated, SNAPSHOTS_INSTALLED)) > before
    await cluster.check(load)


async def test_leader_with_a_full_disk_steps_down(cluster: LabCluster) -> None:
    lab, full = cluster.lab, await to_thread(cluster.leader)
    other = next(name for name in MEMBERS if name != full)
    await to_thread(lab.run_on, full, ON_A_SMALL_DISK)
    await to_thread(cluster.wait_converged)
    await to_thread(lab.run_on, other, f"blixard cluster transfer {full}")
    async with cluster.load() as load:
        await load.wait_for_rounds()
        await to_thread(lab.run_on, full, f"cat /dev/zero >{DATA}/filler || true")
        # The log has preallocated space for a few thousand entries.
        while await to_thread(cluster.leader, other) in ("", full):
            await load.wait_for_rounds(rounds=SNAPSHOT_ENTRIES)
        await load.wait_for_rounds()
        await to_thread(lab.run_on, full, f"rm {DATA}/filler")
        await to_thread(cluster.wait_converged)
        await load.wait_for_rounds()
    await cluster.check(load)
    await to_thread(lab.run_on, full, ON_THE_OLD_DISK)
    await to_thread(cluster.wait_converged)


async def test_a_member_that_was_wiped_joins_again(cluster: LabCluster) -> None:
    lab, wiped = cluster.lab, MEMBERS[-1]
    async with cluster.load() as load:
        await load.wait_for_rounds()
        await to_thread(lab.run_on, wiped, f"systemctl stop blixardd && rm -r {DATA}/*")
        load.targets.remove(wiped)
        await to_thread(lab.run_on, MEMBERS[0], f"blixard cluster remove {wiped} --yes --data-lost")
        await to_thread(lab.run_on, wiped, "systemctl start blixardd")
        await to_thread(cluster.join, wiped)
        await to_thread(cluster.wait_converged)
        load.targets.append(wiped)
        await load.wait_for_rounds()
    await cluster.check(load)


async def test_a_removed_member_is_refused_until_it_joins_again(cluster: LabCluster) -> None:
    lab, removed = cluster.lab, MEMBERS[-1]
    await to_thread(lab.run_on, MEMBERS[0], f"blixard cluster transfer {MEMBERS[0]}")
    async with cluster.load() as load:
        await to_thread(lab, "cut", removed)  # so that the member does not learn of its removal
        load.targets.remove(removed)
        await to_thread(lab.run_on, MEMBERS[0], f"blixard cluster remove {removed} --yes")
        leader = await to_thread(cluster.leader)
        refusals = partial(lab.run_on, removed, REFUSALS.format(name=removed))
        before = await to_thread(refusals)
        await to_thread(lab, "heal")
        await to_thread(wait_until, lambda: refusals() != before)
        stale_read = await to_thread(lab.try_run, "ssh", removed, "timeout 20 blixard token list")
        assert stale_read.returncode, "the removed member answered from stale state"
        await load.wait_for_rounds()
        assert await to_thread(cluster.leader) == leader
        await to_thread(cluster.join, removed)
        await to_thread(cluster.wait_converged)
        load.targets.append(removed)
        await load.wait_for_rounds()
    await cluster.check(load)
