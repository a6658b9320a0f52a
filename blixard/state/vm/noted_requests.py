"""Notes what callers change after a recovery, because a late host can still replace the record.

`blixard.state.recovery.reapply` carries the noted requests over to the newer record.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.model.vm_fields import differing
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import CATCH_UP_LEVEL

DELETION = "deletion"
LABEL_PREFIX = "label "
_REQUESTS_MAX = 256
"""An origin never expires, and callers can use any number of label keys over time."""
_OUTSIDE_SPEC = {
    "user_data": "sealed_user_data",
    "tenant": "owner",
    "platform": "platform",
    "home": "home",
}


def with_requests(state: ClusterState, uuid: str, requests: Iterable[str]) -> ClusterState:
    """Note requests for a VM or a volume whose record predates the latest recovery."""
    origin = state.record_origins.get(uuid)
    if origin is None or state.level < CATCH_UP_LEVEL or not (new := set(requests)):
        return state
    noted = sorted({*origin.requests, *new}, key=lambda name: (name.startswith(LABEL_PREFIX), name))
    origin = replace(
        origin,
        requests=tuple(noted[:_REQUESTS_MAX]),
        dropped_requests=tuple(name for name in origin.dropped_requests if name not in new),
    )
    return replace(state, record_origins=state.record_origins.insert(uuid, origin))


def differences(old: VmRecord, new: VmRecord) -> Iterator[str]:
    """Name the settings in which two records of a VM differ. Each label is a setting."""
    yield from (field.name for field in differing(old.spec, new.spec) if field.name != "labels")
    for key, _ in old.spec.labels.items() ^ new.spec.labels.items():
        yield LABEL_PREFIX + key
    for name, attribute in _OUTSIDE_SPEC.items():
        if getattr(old, attribute) != getattr(new, attribute):
            yield name


def volume_differences(old: VolumeRecord, new: VolumeRecord) -> Iterator[str]:
    """Name the settings in which two records of a volume differ."""
    names = ("size_mib", "pool", "deletion_protection")
    return (name for name in names if getattr(old, name) != getattr(new, name))
