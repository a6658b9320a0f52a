"""Writes a disk's options as the option ``--volume`` of the CLI takes them."""

from __future__ import annotations

from blixard.model.vm import DiskSpec

VOLUME_METAVAR = "NAME[,KEY=VALUE...][,read-only]"
VOLUME_KEYS = (
    "size=SIZE, bus=BUS, pool=POOL, backup=false, replicate=false, rate-limit=SIZE, "
    "iops-limit=NUMBER"
)


def option_words(disk: DiskSpec) -> list[str]:
    """Return the options that differ from their defaults, without the size."""
    words = {
        f"bus={disk.bus}": disk.bus,
        "read-only": disk.read_only,
        f"pool={disk.pool}": disk.pool,
        "backup=false": not disk.is_backed_up,
        "replicate=false": not disk.is_replicated,
        f"rate-limit={disk.limit_mib_per_second}MiB": disk.limit_mib_per_second,
        f"iops-limit={disk.limit_iops}": disk.limit_iops,
    }
    return [word for word, is_set in words.items() if is_set]
