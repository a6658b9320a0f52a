"""The command that replaces a lost disk."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value


class ReplaceLostDisk(Value, frozen=True, tag="replace_lost_disk"):
    """Gives up the lost root disk of the VM `uuid`, or the lost `volume` with that UUID.

    The disk's node then creates a blank disk. A volume gets `new_uuid`, so that no backup or
    replica takes the new data for a continuation of the old. If `backup` is set, the node has
    already restored the volume's new file from that backup.

    If `pool` is set, an orphaned disk in that shared pool takes the place of the lost disk. With
    `node`, the orphan is on that node: in the local `pool`, or else in the data directory. `node`
    is always UNSET before level 24.

    With `firmware_state`, the command replaces the VM's lost firmware state instead of a disk.
    """

    uuid: str
    volume: str = ""
    new_uuid: str = ""
    backup: str = ""
    pool: str = ""
    firmware_state: bool | UnsetType = UNSET
    node: str | UnsetType = UNSET

    @property
    def adopts(self) -> bool:
        """Whether an orphaned disk takes the place of the lost disk."""
        return bool(self.pool or self.node)
