"""Rules for boot traces, which record the order in which a booting guest reads its image.

A node that streams the image to a guest prefetches the chunks in that order.
"""

from __future__ import annotations

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.boot_traces import CHUNKS_MAX, RUNS_MAX, RecordBootTrace
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def check_proposer(state: ClusterState, command: c.Command, body: RecordBootTrace) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED if the proposer has no VM that is based on the image.
    """
    if all(vm.image_sha256 != body.trace.sha256 for vm in state.vms_on(command.proposer)):
        raise Refused(
            Code.PERMISSION_DENIED, "a node may record boot traces only for the images of its VMs"
        )


def record(
    state: ClusterState, command: c.Command, body: RecordBootTrace
) -> tuple[ClusterState, str]:
    """Record an image's boot trace. A replacement must be at least twice the old trace's length."""
    trace = body.trace
    if state.image_by_content(trace.sha256) is None:
        raise Refused(Code.NOT_FOUND, f"there is no image with sha256 {trace.sha256}")
    is_valid = all(first >= 0 and count > 0 for first, count in trace.runs)
    if not is_valid or len(trace.runs) > RUNS_MAX or trace.chunk_count > CHUNKS_MAX:
        raise Refused(Code.INVALID_ARGUMENT, "the boot trace is malformed or too long")
    if not trace.improves_on(state.boot_traces.get(trace.sha256)):
        raise Refused(Code.ALREADY_EXISTS, "the image already has a boot trace of similar length")
    return replace(state, boot_traces=state.boot_traces.insert(trace.sha256, trace)), trace.sha256


def without_orphans(state: ClusterState) -> ClusterState:
    """Return the state without the boot traces of images that no longer exist."""
    if not state.boot_traces:
        return state
    known = {image.sha256 for image in state.images.values()}
    kept = {sha256: trace for sha256, trace in state.boot_traces.items() if sha256 in known}
    return replace(state, boot_traces=HashTrieMap(kept))


def audit_resource(before: ClusterState, body: RecordBootTrace) -> str:
    """Return the audit log's name for the image."""
    image = before.image_by_content(body.trace.sha256)
    return f"image/{body.trace.sha256 if image is None else image.key}"


def audit_fields(
    before: ClusterState, command: c.Command, body: RecordBootTrace
) -> tuple[str, ...]:
    """Return the length of the trace."""
    return (f"chunks={body.trace.chunk_count}",)
