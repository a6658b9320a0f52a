"""Automatic failover after a power loss, and an outage of the network, with default settings.

- ``one``, ``bmc`` and ``many``: a lab host with 1 or 20 guests loses its power just after it has
  renewed its lease, which is the worst moment. The time ends when the last guest has written its
  first line on another host. The failed host leads in one round, and follows in the other.
- ``data``: the same with an empty disk, and with 1 GiB and 10 GiB written. Then 1 % of the blocks
  change, and the failed host returns and gets the new replica. This needs 32 GiB of disk space.
- ``rbd``: a guest on an RBD pool, beside a guest with an empty replica.
- ``outage``: all links between the hosts are cut for five minutes, and then return 40 s apart.

A guest is a boot sector, so the times exclude the boot of an operating system. No other system is
measured, because none runs in the lab's containers. Proxmox VE documents about 120 s.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import nullcontext

from bench.data_protection import failover_data, failover_rbd
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from tests.system.lab.ha.bmc import emulated_bmc
from tests.system.lab.ha.cluster import HaCluster, ha_cluster
from tests.system.lab.ha.no_failover import cut_all_links
from tests.system.lab.moves.cluster import NAMES

SMALL_DISK_CASES = ("one", "bmc", "many")
CASES = (*SMALL_DISK_CASES, "data", "rbd", "outage")
DATA_MIB, QUICK_DATA_MIB = (1024, 10240), (256,)
DATA_EXTRA_SECONDS_MAX, SENT_RATIO_MAX = 5, 0.1
GUESTS = 20
OUTAGE_SECONDS = 300
SECONDS_MAX, BMC_SECONDS_MAX, MANY_EXTRA_SECONDS_MAX = 60, 35, 15
VICTIM, FOLLOWER_ROUND_LEADER = NAMES[1:]


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark. `quick` means one round, less data, and an outage of one minute."""
    leaders = (VICTIM,) if quick else (VICTIM, FOLLOWER_ROUND_LEADER)
    seconds: dict[str, list[float]] = {}
    results: dict[str, object] = {}
    targets: list[Target] = []
    try:
        with ha_cluster("bench-failover") as cluster:
            versions = {"hypervisor": cluster.client.nodes().nodes[0].hypervisor}
            for case in (case for case in SMALL_DISK_CASES if case in cases):
                cluster.reset()  # A BMC can be verified only while its host is on.
                with emulated_bmc(cluster, VICTIM) if case == "bmc" else nullcontext():
                    for leader in leaders:
                        taken = _fail_over(cluster, GUESTS if case == "many" else 1, leader)
                        seconds.setdefault(case, []).append(taken)
                        progress(f"{case}, with {leader} as the leader: {taken:.1f} s")
            if "data" in cases:
                results, targets = _with_data(
                    cluster, QUICK_DATA_MIB if quick else DATA_MIB, progress
                )
            if "rbd" in cases:
                rbd_results, rbd_targets = failover_rbd.measure(
                    cluster, 1 if quick else 3, progress
                )
                results, targets = results | rbd_results, targets + rbd_targets
            if "outage" in cases:
                progress("cutting all links")
                targets += _outage(cluster, 60 if quick else OUTAGE_SECONDS)
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    for case, rounds in seconds.items():
        results |= {f"{case}_seconds_max": max(rounds), f"{case}_seconds_all": rounds}
    return Report(
        name="failover",
        runs=len(leaders) if seconds else 1,
        versions=versions,
        results=results,
        targets=(*_time_targets(seconds), *targets),
    )


def _fail_over(cluster: HaCluster, count: int, leader: str) -> float:
    """Return the seconds from the power loss until all guests run on other hosts."""
    cluster.reset()
    cluster.make_leader(leader)
    guests = cluster.start_guests([VICTIM] * count)
    cluster.wait_renewal(VICTIM)
    lost_at = time.time()
    cluster.lab("kill", VICTIM)
    firsts = cluster.wait_failover(guests)
    cluster.check_record()
    return max(first.seen_at for first in firsts) - lost_at


def _with_data(
    cluster: HaCluster, sizes_mib: Sequence[int], progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    failover_data.label_hosts(cluster)
    empty = failover_data.fail_over(cluster, 0).seconds
    progress(f"empty disk: {empty:.1f} s")
    results: dict[str, object] = {"data_0_mib_seconds": empty}
    targets = []
    for mib in sizes_mib:
        measured = failover_data.fail_over(cluster, mib)
        progress(f"{mib} MiB: {measured.seconds:.1f} s, sent {measured.sent_ratio:.4f} of the data")
        results |= {f"data_{mib}_mib_{key}": value for key, value in measured._asdict().items()}
        for what, value, most in (
            (f"additional seconds for {mib} MiB", measured.seconds - empty, DATA_EXTRA_SECONDS_MAX),
            (f"share of {mib} MiB sent to the returned host", measured.sent_ratio, SENT_RATIO_MAX),
        ):
            targets.append(Target(what=what, value=value, op="<=", target=most))
    return results, targets


def _outage(cluster: HaCluster, seconds: int) -> list[Target]:
    cluster.reset()
    guests = [*cluster.create_guests(NAMES, ha=False), *cluster.start_guests(NAMES)]
    cut_all_links(cluster, seconds)
    cluster.wait_counting(guests)
    cluster.check_record()
    boots = sum(line.uptime == 1 for guest in guests for line in cluster.lines(guest))
    counts = {
        "host resets": sum(map(len, cluster.resets().values())),
        "guest reboots": boots - len(guests),
    }
    return [
        Target(what=f"{what} in an outage of {seconds} s", value=count, op="<=", target=0)
        for what, count in counts.items()
    ]


def _time_targets(seconds: dict[str, list[float]]) -> list[Target]:
    """Each target applies to the slowest round."""
    figures = []
    if "one" in seconds:
        figures.append(("seconds until the guest runs", max(seconds["one"]), SECONDS_MAX))
    if "bmc" in seconds:
        figures.append(("seconds with a BMC", max(seconds["bmc"]), BMC_SECONDS_MAX))
    if "one" in seconds and "many" in seconds:
        extra = max(many - one for one, many in zip(seconds["one"], seconds["many"], strict=True))
        figures.append((f"additional seconds for {GUESTS} guests", extra, MANY_EXTRA_SECONDS_MAX))
    return [Target(what=what, value=value, op="<=", target=most) for what, value, most in figures]
