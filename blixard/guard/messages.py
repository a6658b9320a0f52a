"""The two messages between blixardd and the guard, and their formats. Pure.

The guard is the service that freezes or kills a node's guests when the node's lease expires.

The instructions are lines of words, because libvirt's hook, a shell script, also reads them::

    boot BOOT_ID
    serial NUMBER
    deadline SECONDS
    watchdog SECONDS [DEVICE]
    guarded UUID
    shared UUID
    lost UUID

The status is a JSON object. During an upgrade the two programs have different versions, so a reader
ignores the lines and keys that it does not know. All times are seconds on CLOCK_BOOTTIME, and a
message is valid only during the boot that it names.
"""

from __future__ import annotations

import json
from typing import NamedTuple

STATUS_MAX_AGE_SECONDS = 10.0
"""The guard counts as not running once its status is older than this."""


class WatchdogRequest(NamedTuple):
    """The watchdog that the guard must feed. An empty `device` means fencing without a watchdog."""

    device: str
    timeout_seconds: int


class Instructions(NamedTuple):
    """What blixardd asks of the guard.

    :param serial: changes whenever anything but the deadline changes.
    :param deadline: the end of the node's lease.
    :param watchdog: None while the node needs no fencing.
    :param guarded: the UUIDs of the guests that may run only until the deadline.
    :param lost: the UUIDs of the guests whose VMs now belong to other nodes.
    :param shared: the guests in `guarded` or `lost` that have disks on shared storage, or host
        devices. These guests are killed instead of frozen at the deadline, because a frozen process
        may still have writes or DMA under way.
    """

    serial: int = 0
    deadline: float = 0.0
    watchdog: WatchdogRequest | None = None
    guarded: frozenset[str] = frozenset()
    lost: frozenset[str] = frozenset()
    shared: frozenset[str] = frozenset()


class Status(NamedTuple):
    """What the guard reports to blixardd.

    :param serial: the serial number of the instructions that the guard enforces.
    :param device: the open watchdog device, or ''.
    :param timeout_seconds: the time until the device resets the host, or 0 if no device is open.
    :param error: why the requested watchdog does not work, or ''.
    :param frozen: the guests that the guard keeps stopped. A guest can be in this set even if it
        has no QEMU process.
    :param alive: the lost guests whose processes still exist.
    :param found_running: the lost guests that were running when the guard killed them.
    :param stopping: the guard is about to exit, and asks blixardd to turn off automatic failover
        for the node's VMs.
    :param kills_shared: always true in a written status. Without it, a blixardd of version 0.19.0
        disarms the VMs that belong in `Instructions.shared`.
    """

    written_at: float = 0.0
    serial: int = 0
    device: str = ""
    timeout_seconds: int = 0
    error: str = ""
    frozen: frozenset[str] = frozenset()
    alive: frozenset[str] = frozenset()
    found_running: frozenset[str] = frozenset()
    stopping: bool = False
    kills_shared: bool = False

    def is_current(self, now: float) -> bool:
        """Return whether the guard has written this status recently."""
        return now - self.written_at < STATUS_MAX_AGE_SECONDS


def encode_instructions(instructions: Instructions, boot_id: str) -> str:
    """Return the text of the instructions file."""
    lines = [
        f"boot {boot_id}",
        f"serial {instructions.serial}",
        f"deadline {instructions.deadline:.3f}",
    ]
    if (watchdog := instructions.watchdog) is not None:
        lines.append(f"watchdog {watchdog.timeout_seconds} {watchdog.device}")
    lines += (f"guarded {uuid}" for uuid in sorted(instructions.guarded))
    lines += (f"shared {uuid}" for uuid in sorted(instructions.shared))
    lines += (f"lost {uuid}" for uuid in sorted(instructions.lost))
    return "".join(f"{line}\n" for line in lines)


def decode_instructions(text: str, boot_id: str) -> Instructions:
    """Parse the instructions file. Instructions from another boot are treated as empty.

    :raises ValueError: if the text is malformed.
    """
    values: dict[str, list[str]] = {}
    for line in text.splitlines():
        key, _, value = line.partition(" ")
        values.setdefault(key, []).append(value)
    if missing := {"boot", "serial", "deadline"} - values.keys():
        raise ValueError(f"the line {min(missing)!r} is missing")
    if values["boot"] != [boot_id]:
        return Instructions()
    watchdog = None
    if "watchdog" in values:
        seconds, _, device = values["watchdog"][0].partition(" ")
        watchdog = WatchdogRequest(device, int(seconds))
    return Instructions(
        serial=int(values["serial"][0]),
        deadline=float(values["deadline"][0]),
        watchdog=watchdog,
        guarded=frozenset(values.get("guarded", ())),
        lost=frozenset(values.get("lost", ())),
        shared=frozenset(values.get("shared", ())),
    )


def encode_status(status: Status, boot_id: str) -> str:
    """Return the text of the status file."""
    return json.dumps({"boot": boot_id, **status._asdict()}, default=sorted) + "\n"


def decode_status(text: str, boot_id: str) -> Status | None:
    """Parse the status file. Return None if the status is from another boot.

    :raises ValueError: if the text is malformed.
    """
    values = json.loads(text)
    if not isinstance(values, dict):
        raise ValueError("the status is not a JSON object")  # noqa: TRY004 - malformed input
    if values.get("boot") != boot_id:
        return None
    try:
        fields = {
            name: type(default)(values[name])
            for name, default in Status._field_defaults.items()
            if name in values
        }
    except TypeError as error:
        raise ValueError(str(error)) from error
    return Status(**fields)
