"""What an image's record is to be, going by what a caller says and what there is. Pure."""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.images.manifest import digest_at_level
from blixard.images.stored import StoredImage
from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.checksums import Checksums
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Placing
from blixard.model.record import ImageRecord, Outcome
from blixard.model.tenant import SHARED
from blixard.services import image_sources, yaml_text
from blixard.services.core import Decision, Request
from blixard.state.cluster import ClusterState

ImportRequest = r.UploadVmImageRequest | r.ShareVmImageRequest | r.FetchVmImageRequest


class ApplyMemo(Value, frozen=True):
    """What ApplyVmImage keeps with its result."""

    before: str
    after: str


def image_record(
    ctx: Request,
    request: ImportRequest | r.ApplyVmImageRequest,
    stored: StoredImage,
) -> ImageRecord:
    """The record of an image that this node has just got, or had already."""
    return ImageRecord(
        name=request.name,
        version=request.version,
        sha256=stored.sha256,
        format=stored.format,
        size_bytes=stored.size_bytes,
        virtual_size_bytes=stored.virtual_size_bytes,
        metadata=request.metadata,
        holders=(ctx.core.node,),
        tenant=_tenant(ctx, request),
        manifest=recorded_manifest(ctx.core.state, stored),
        source=stored.source or UNSET,
    )


def recorded_manifest(state: ClusterState, stored: StoredImage) -> str | UnsetType:
    """The manifest's digest as the record is to have it, where all members know of manifests."""
    digest = digest_at_level(stored.manifest_digest, state.level)
    return digest or UNSET if state.level >= c.PLACING_LEVEL else UNSET


def _tenant(ctx: Request, request: ImportRequest | r.ApplyVmImageRequest) -> str | UnsetType:
    """The tenant that the record is to have; UNSET where it keeps the one that it has."""
    there = f"{request.name}:{request.version}" in ctx.core.state.images
    if there and not request.tenant:
        return UNSET
    new = ctx.new_owner()
    return request.tenant or new


def leaves_shared(request: Value, state: ClusterState) -> bool:
    """Whether a call asks for the bytes of a shared image, or declares one just as it is.

    Nothing changes by that, so that those may do it, too, who cannot change shared images: what
    they have listed or exported can be put back.
    """
    if isinstance(request, r.ExportVmImageRequest):
        there = state.images.get(f"{request.name}:{request.version}")
        return there is not None and there.owner == SHARED
    return isinstance(request, r.ApplyVmImageRequest) and shared_as_it_is(request, state)


def shared_as_it_is(request: r.ApplyVmImageRequest, state: ClusterState) -> bool:
    """Whether a shared image is declared just as it is."""
    there = state.images.get(f"{request.name}:{request.version}")
    if request.absent or there is None or there.owner != SHARED:
        return False
    try:
        if not is_made_of(there, image_sources.expected(request)):
            return False
    except BlixardError:  # asked before the request is checked, too
        return False
    wanted, placed = request.placing or Placing(), there.placed
    return (
        request.tenant in {"", SHARED}
        and request.metadata in ({}, there.metadata)
        and all(_same(getattr(wanted, f), getattr(placed, f)) for f in request.placing_mask)
    )


def _same(wanted: int | tuple[str, ...], placed: int | tuple[str, ...]) -> bool:
    """Equal, in whatever order."""
    if isinstance(wanted, int) or isinstance(placed, int):
        return wanted == placed
    return set(wanted) == set(placed)


def memo_of(outcome: Outcome) -> ApplyMemo:
    """What was kept with a result of ApplyVmImage."""
    return msgspec.msgpack.decode(outcome.memo, type=ApplyMemo)


def decide_put(state: ClusterState, record: ImageRecord, memo: ApplyMemo | None = None) -> Decision:
    """Bind a name to a content, or change what else its record says.

    :raises BlixardError: as `check_same_content`.
    """
    old = state.images.get(record.key)
    if old is not None:
        check_same_content(old, record.sha256)
        record = kept(record, old)
        same = (old.metadata, old.owner, old.source) == (
            record.metadata,
            record.owner,
            record.source,
        )
        if same and set(record.holders) <= set(old.holders):
            return Decision(body=None)
    encoded = b"" if memo is None else msgspec.msgpack.encode(memo)
    owner: str | UnsetType = UNSET
    if state.level >= c.TENANTS_LEVEL:
        owner = record.owner if old is None else old.owner
        record = replace(record, tenant=record.owner)
    return Decision(body=c.PutImage(image=record, owner=owner), memo=encoded)


def decide_place(state: ClusterState, record: ImageRecord, memo: ApplyMemo) -> Decision:
    """Where an image that exists is to be; a new one's record says it itself."""
    old = state.images.get(record.key)
    if old is None or old.placed == record.placed:
        return Decision(body=None)
    body = c.PlaceImage(name=old.name, version=old.version, before=old.placed, after=record.placed)
    return Decision(body=body, memo=msgspec.msgpack.encode(memo))


def kept(new: ImageRecord, old: ImageRecord | None) -> ImageRecord:
    """What a caller leaves out stays as it is."""
    if old is None:
        return new
    tenant = old.tenant if new.tenant is UNSET else new.tenant
    metadata = new.metadata or old.metadata
    placing = old.placing if new.placing is UNSET else new.placing
    # One content may be published in several files: the first stays, but for one with a SHA-512.
    says_more = old.source is UNSET or (new.made_of.sha512 and not old.made_of.sha512)
    source = new.source if says_more else old.source
    return replace(new, metadata=metadata, tenant=tenant, placing=placing, source=source)


def same_content(state: ClusterState, new: ImageRecord) -> str:
    """The image whose content a new one has too, as ``NAME:VERSION``; '' where that is new."""
    there = None if new.key in state.images else state.image_by_content(new.sha256)
    return "" if there is None else there.key


def check_same_content(record: ImageRecord, sha256: str) -> None:
    """:raises BlixardError: ALREADY_EXISTS where the name is bound to another content."""
    if record.sha256 != sha256:
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"image {record.key} exists with sha256 {record.sha256}, not {sha256}; an image's "
            "content never changes: choose another version",
            field="version",
        )


def is_made_of(record: ImageRecord, sums: Checksums) -> bool:
    """Whether checksums are known to be those of an image, or of the file that it was made of."""
    source = record.made_of
    known = sums.sha256 in {"", record.sha256, source.sha256} and sums.sha512 in {"", source.sha512}
    return bool(sums) and known


def check_same_source(record: ImageRecord, sums: Checksums) -> None:
    """:raises BlixardError: ALREADY_EXISTS where the name is known to stand for another file."""
    source = record.made_of
    if sums.sha256 not in {"", record.sha256, source.sha256}:
        if not source.form:
            check_same_content(record, sums.sha256)
        had, given = f"sha256 {source.sha256}", sums.sha256
    elif source.sha512 and sums.sha512 not in {"", source.sha512}:
        had, given = f"sha512 {source.sha512}", sums.sha512
    else:
        return
    raise BlixardError(
        Code.ALREADY_EXISTS,
        f"image {record.key} exists, made of a file with {had}, not {given}; an image's content "
        "never changes: choose another version",
        field="version",
    )


def wanted_text(request: r.ApplyVmImageRequest, sums: Checksums) -> str:
    """An image as it is declared, as YAML, before its content is here."""
    placing = request.placing or Placing()
    return yaml_text.dump(
        {
            "name": request.name,
            "version": request.version,
            **({"sha256": sums.sha256} if sums.sha256 else {"sha512": sums.sha512}),
            "size_bytes": request.size_bytes,
            "metadata": dict(sorted(request.metadata.items())),
            **{name: said for name in request.placing_mask if (said := getattr(placing, name))},
        }
    )
