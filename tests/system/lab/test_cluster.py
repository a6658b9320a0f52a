"""A cluster of whole hosts that lose their power, their network, their disk and their membership.

Each test leaves the cluster whole for the next one.
"""

from __future__ import annotations

import time
from asyncio import to_thread
from collections.abc import Iterator
from functools import partial

import pytest

from blixard.security import enrolment
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster, attempt_to_join, wait_until

# The base that hosts are made from takes minutes once; then each test takes about one.
pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

MEMBERS = ("node1", "node2", "node3")
STRANGER = "node4"
SNAPSHOT_ENTRIES = 50  # the log is kept for a few of these
DATA = "/var/lib/blixard"
NEW_CONFIG = (
    f"sed -i 's/^#snapshot_every_entries.*/snapshot_every_entries = {SNAPSHOT_ENTRIES}/' "
    "/etc/blixard/blixard.toml && systemctl restart blixardd"
)
# How often a host's daemon has said so.
SNAPSHOTS_TAKEN_OVER = "journalctl -q -u blixardd | grep -c snapshot_installed || true"
REFUSALS = "journalctl -q -u blixardd | grep -c '{name} (.*) is no member of this cluster' || true"
# In memory: for a host that keeps its power meanwhile.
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
    """Three members, and a host that is a cluster of its own."""
    lab = Lab("pytest-cluster")
    lab("down")
    try:
        lab("up", "--hosts", "4")
        for name in (*MEMBERS, STRANGER):
            lab.run_on(name, NEW_CONFIG)
        yield LabCluster(lab, MEMBERS, tmp_path_factory.mktemp("ca"))
        for name in MEMBERS:
            print(lab.run_on(name, "journalctl -q --no-pager -o cat -n 200 -u blixardd"))
    finally:
        lab("down")


def test_tokens_that_are_no_good_let_nobody_in(cluster: LabCluster) -> None:
    lab = cluster.lab
    short = cluster.create_enrolment_token("--ttl", "1s")
    good, revoked = (
        cluster.create_enrolment_token("--role", "learner"),
        cluster.create_enrolment_token(),
    )
    secret = enrolment.parse(revoked).secret
    lab.run_on(MEMBERS[0], f"blixard cluster token revoke --yes {enrolment.parse(revoked).id}")
    wrong = good.replace(enrolment.parse(good).secret, secret)
    time.sleep(1.5)  # as long as the first one is good, and more
    for token, why in ((wrong, "is unknown"), (revoked, "was revoked"), (short, "has expired")):
        assert why in attempt_to_join(lab, STRANGER, token, MEMBERS[1])
    assert not attempt_to_join(lab, STRANGER, good, MEMBERS[1])
    lab.run_on(MEMBERS[0], f"blixard cluster remove {STRANGER} --yes")
    assert "is used up" in attempt_to_join(lab, STRANGER, good, MEMBERS[1])
    assert [one["name"] for one in cluster.members(MEMBERS[0])] == list(MEMBERS)


async def test_the_leader_loses_its_power_under_load(cluster: LabCluster) -> None:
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


async def test_a_member_is_cut_off_for_longer_than_the_log_is_kept(cluster: LabCluster) -> None:
    lab, leader = cluster.lab, await to_thread(cluster.leader)
    away = next(name for name in MEMBERS if name != leader)
    before = int(await to_thread(lab.run_on, away, SNAPSHOTS_TAKEN_OVER))
    async with cluster.load() as load:
        await to_thread(lab, "cut", away)
        load.targets.remove(away)
        await load.wait_for_rounds(rounds=2 * SNAPSHOT_ENTRIES)
        await to_thread(lab, "heal")
        await to_thread(cluster.wait_converged)
        load.targets.append(away)
        await load.wait_for_rounds()
    assert int(await to_thread(lab.run_on, away, SNAPSHOTS_TAKEN_OVER)) > before
    await cluster.check(load)


async def test_the_leaders_disk_is_full(cluster: LabCluster) -> None:
    lab, full = cluster.lab, await to_thread(cluster.leader)
    other = next(name for name in MEMBERS if name != full)
    await to_thread(lab.run_on, full, ON_A_SMALL_DISK)
    await to_thread(cluster.wait_converged)
    await to_thread(lab.run_on, other, f"blixard cluster transfer {full}")
    async with cluster.load() as load:
        await load.wait_for_rounds()
        await to_thread(lab.run_on, full, f"cat /dev/zero >{DATA}/filler || true")
        # Its log has room ahead, for some thousand entries.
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
    lab, gone = cluster.lab, MEMBERS[-1]
    await to_thread(lab.run_on, MEMBERS[0], f"blixard cluster transfer {MEMBERS[0]}")
    async with cluster.load() as load:
        await to_thread(lab, "cut", gone)  # so it does not hear of its removal
        load.targets.remove(gone)
        await to_thread(lab.run_on, MEMBERS[0], f"blixard cluster remove {gone} --yes")
        leader = await to_thread(cluster.leader)
        refusals = partial(lab.run_on, gone, REFUSALS.format(name=gone))
        before = await to_thread(refusals)
        await to_thread(lab, "heal")
        await to_thread(wait_until, lambda: refusals() != before)
        late = await to_thread(lab.try_run, "ssh", gone, "timeout 20 blixard token list")
        assert late.returncode, "it answers from a state of old"
        await load.wait_for_rounds()
        assert await to_thread(cluster.leader) == leader
        await to_thread(cluster.join, gone)
        await to_thread(cluster.wait_converged)
        load.targets.append(gone)
        await load.wait_for_rounds()
    await cluster.check(load)
