"""Shortens the send queues of QEMU's own connections before the switchover of a slow migration.

See `blixard.dataplane.send_queue` for the reason.
"""

from __future__ import annotations

import os
import sys

import structlog

from blixard.hypervisor.contract.migration import NativeEndpoint
from blixard.hypervisor.host import send_queue_process
from blixard.hypervisor.libvirt.domain import observe
from blixard.hypervisor.libvirt.migration.progress import MIB, JobStats
from blixard.security.sandbox import Limits, Sandbox

FINAL_BYTES = 64 * MIB
"""Short queues can lower the rate on a busy host, so only this much memory is sent with them."""
FAST_BYTES_PER_SECOND = 128 * MIB
"""At this rate, the migration would end before the shorter queues take effect."""
_LIMITS = Limits(wall_seconds=10, file_bytes=0)

_log = structlog.get_logger(__name__)


def should_shorten(stats: JobStats, previous: JobStats) -> bool:
    """Return whether two consecutive polls show a slow migration that is near its end."""
    has_known_rate = previous.memory_processed >= MIB
    sent_bytes = stats.memory_processed - previous.memory_processed
    elapsed_ms = stats.time_elapsed - previous.time_elapsed
    is_slow = sent_bytes * 1000 < FAST_BYTES_PER_SECOND * elapsed_ms
    return has_known_rate and is_slow and 0 < stats.memory_remaining <= FINAL_BYTES


async def shorten(name: str, uuid: str, target: NativeEndpoint) -> None:
    """Limit the unsent memory. A failure is only logged, because it only lengthens the downtime."""
    if (pid := observe.qemu_pid_by_name(name, uuid)) is None:
        return
    arguments = (str(pid), target.address, str(target.memory_port))
    try:
        result = await Sandbox(None).run(
            sys.executable,
            ("-B", "-P", "-m", send_queue_process.__name__, *arguments),
            limits=_LIMITS,
            environment={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
        )
    except OSError as error:
        problem = repr(error)
    else:
        if result.status == 0:
            _log.info("shortened QEMU's send queues", domain=uuid, bytes=int(result.stdout))
            return
        problem = result.stderr.decode(errors="replace").strip()
    _log.info("cannot shorten QEMU's send queues", domain=uuid, error=problem)
