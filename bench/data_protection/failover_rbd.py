"""The failover of a guest on an RBD pool, beside that of a guest with an empty replica.

Both guests run on the host that loses its power, so they share the wait for the lease, and the
difference is the time that fencing and the takeover add.
"""

from __future__ import annotations

import statistics
import time

from bench.report import Progress, Target
from tests.system.lab.ha.cluster import HaCluster
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.shared_storage import rbd

EXTRA_SECONDS_MAX = 5
_, VICTIM, LEADER = NAMES


def measure(
    cluster: HaCluster, rounds: int, progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    """Return the results and the target of the median round."""
    cluster.reset()
    rbd.add_rbd_pool(cluster)
    times = []
    for _ in range(rounds):
        times.append(_fail_over(cluster))
        progress("RBD pool: {:.1f} s, empty replica: {:.1f} s".format(*times[-1]))
    on_rbd, on_replica = zip(*times, strict=True)
    extra = statistics.median(first - second for first, second in times)
    target = Target(
        what="additional seconds for a failover on RBD",
        value=extra,
        op="<=",
        target=EXTRA_SECONDS_MAX,
    )
    return {"rbd_seconds_all": on_rbd, "rbd_replica_seconds_all": on_replica}, [target]


def _fail_over(cluster: HaCluster) -> tuple[float, float]:
    cluster.reset()
    rbd.wait_usable(cluster)
    cluster.make_leader(LEADER)
    guests = [rbd.start_rbd_guest(cluster, VICTIM), *cluster.start_guests([VICTIM])]
    cluster.wait_renewal(VICTIM)
    lost_at = time.time()
    cluster.lab("kill", VICTIM)
    on_rbd, on_replica = cluster.wait_failover(guests)
    cluster.check_record()
    return on_rbd.seen_at - lost_at, on_replica.seen_at - lost_at
