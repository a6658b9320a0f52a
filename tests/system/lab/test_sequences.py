"""Runs `python -m tests.system.lab.sequences`, and an automatic failover on the same lab."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec
from tests.support.waiting import wait_until
from tests.system.lab.ha import cluster as ha
from tests.system.lab.ha.guest import disk_image
from tests.system.lab.ha.record import Record
from tests.system.lab.sequences import guest as guest_disks
from tests.system.lab.sequences.cluster import Cluster, sequence_cluster
from tests.system.lab.sequences.compare import difference, file_difference
from tests.system.lab.sequences.leftovers import delete_everything
from tests.system.lab.sequences.model import Disk, Fill
from tests.system.lab.sequences.runner import is_blocked_by, run
from tests.system.lab.sequences.sequence import coverage_gaps, generate, parse, with_every_kind

SHORT_SEED, SHORT_STEPS = 2739, 39
"""After a change to the steps, `--find-seed --steps N` finds a new seed."""

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="entering the hosts needs root")


@pytest.fixture(scope="module")
def lab() -> Iterator[Cluster]:
    with sequence_cluster("pytest-sequences") as running:
        yield running


@pytest.fixture
def cluster(lab: Cluster) -> Cluster:
    lab.repair()
    delete_everything(lab)
    return lab


@needs_root
@pytest.mark.slow
@pytest.mark.timeout(3600)  # building the base image takes minutes, once
def test_short_sequence_keeps_all_data(cluster: Cluster) -> None:
    assert run(cluster, generate(SHORT_SEED, SHORT_STEPS)).total() >= SHORT_STEPS


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_snapshots_and_replicas_combine_with_pools(cluster: Cluster) -> None:
    steps = parse((Path(__file__).parent / "sequences/pools-and-snapshots.txt").read_text())
    assert run(cluster, steps).total() == len(steps)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("name", ["recoveries", "live-restores"])
def test_recoveries_keep_all_data(cluster: Cluster, name: str) -> None:
    steps = parse((Path(__file__).parent / f"sequences/{name}.txt").read_text())
    assert run(cluster, steps).total() >= len(steps)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_long_sequence_keeps_all_data(cluster: Cluster, pytestconfig: pytest.Config) -> None:
    given = pytestconfig.getoption("--seed")
    seed = random.SystemRandom().randrange(1 << 32) if given is None else given
    print(f"# seed {seed}")
    assert run(cluster, with_every_kind(seed, 60)).total() >= 60


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_sequences_with_an_rbd_pool_keep_all_data(pytestconfig: pytest.Config) -> None:
    given = pytestconfig.getoption("--seed")
    seed = random.SystemRandom().randrange(1 << 32) if given is None else given
    print(f"# seed {seed}")
    with sequence_cluster("pytest-sequences-rbd", with_rbd=True) as cluster:
        steps = parse((Path(__file__).parent / "sequences/rbd-disks.txt").read_text())
        assert run(cluster, steps).total() >= len(steps)
        assert run(cluster, generate(seed, 30, with_rbd=True)).total() >= 30


@needs_root
@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_guest_fails_over_automatically_with_its_data(cluster: Cluster) -> None:
    host = cluster.hosts["node3"]
    cluster.avoid(host)
    cluster.upload_image(ha.IMAGE, disk_image())
    volume = Disk(1, "default", (Fill(512, 700 * 512, 0x5A),))
    consoles = {node: host.lab.disk(node) / "var/lib/blixard/vms" for node in cluster.hosts}
    with Record(consoles) as record:
        hosts = ha.HaCluster(cluster.env, record)
        (guest,) = hosts.start_guests(
            [host.name],
            disks=(DiskSpec(volume="data", size_mib=volume.size_mib),),
            protect=Protect(copies=1, every_seconds=2),
            max_loss_seconds=600,  # A busy machine must not prevent the failover.
        )
        guest_disks.write(host, guest.uuid, {guest_disks.device_of("data"): volume.fills})
        # The guest prints each number before it writes the number to its root disk.
        lines = wait_until(lambda: hosts.lines(guest)[1:], "the guest has written a number")
        written = lines[-1].counter - 1
        cluster.wait_replica_reported(guest.name)
        hosts.wait_protected([guest])

        host.lab("kill", host.name)

        (first_line,) = hosts.wait_failover([guest])
        assert first_line.counter > written > 0
        new_host, files = cluster.files_of(guest.name, "data")
        assert new_host.name == first_line.host != host.name
        assert not file_difference(new_host, files[volume.pool], "data", volume)
        (failover,) = hosts.audit("recover_vm")
        assert f"lease_expired={host.name}" in failover.fields
        hosts.check_record()


def test_short_sequence_covers_all_operations() -> None:
    assert not coverage_gaps(generate(SHORT_SEED, SHORT_STEPS))


def test_printed_sequence_can_be_replayed() -> None:
    steps = generate(1, 300)
    assert parse("# seed 1\n" + "".join(f"{step}  # ok\n" for step in steps)) == steps
    assert generate(1, 20) == steps[:20] != generate(2, 20)
    with pytest.raises(ValueError, match="'grow vm=v1' is not a step"):
        parse("grow vm=v1")


def test_refusal_is_accepted_only_after_a_step_that_explains_it() -> None:
    migrate, detach, *unrelated = parse(
        "migrate vm=a hops=1\ndetach vm=a disk=d\ndetach vm=b disk=e\ngrow vm=a disk=root"
    )
    refusal = BlixardError(Code.FAILED_PRECONDITION, "the guest has not released d")
    assert is_blocked_by(migrate, [detach], refusal)
    assert not is_blocked_by(migrate, unrelated, refusal)
    assert not is_blocked_by(migrate, [detach], BlixardError(Code.INTERNAL, refusal.message))
    assert not is_blocked_by(migrate, [detach], BlixardError(refusal.code, "the pool is full"))


def test_comparison_names_the_first_difference() -> None:
    expected = Disk(1, "default", (Fill(512, 1024, 7), Fill(512, 512, 0))).content(b"")
    assert not difference(expected, expected)
    assert difference(bytes(1 << 20), expected) == "has the value 0 at offset 1024, not 7"
    assert difference(expected[:512], expected) == "has 512 bytes, not 1048576"
    assert difference(None, expected) == "is missing or unreadable"
