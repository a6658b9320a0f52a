"""Derives an image record from a request and the current state. Does no I/O."""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.images.blobs.stored import StoredImage
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, Outcome
from blixard.model.syntax.checksums import Checksums
from blixard.model.tenant import SHARED
from blixard.services.base import yaml_text
from blixard.services.base.context import CallContext, Decision
from blixard.services.images import sources as image_sources
from blixard.state.cluster import ClusterState

ImportRequest = r.UploadVmImageRequest | r.ShareVmImageRequest | r.FetchVmImageRequest


class ApplyMemo(Value, frozen=True):
    """The data that ApplyVmImage stores with its result, so that a retry gets the same reply."""

    before: str
    after: str


def image_record(
    ctx: CallContext,
    request: ImportRequest | r.ApplyVmImageRequest,
    stored: StoredImage,
) -> ImageRecord:
    """Return the record for an image in this node's store."""
    check_catalog_name(ctx, request)  # The image may have been deleted during the transfer.
    return ImageRecord(
        name=request.name,
        version=request.version,
        sha256=stored.sha256,
        format=stored.format,
        size_bytes=stored.size_bytes,
        virtual_size_bytes=stored.virtual_size_bytes,
        metadata=request.metadata,
        holders=(ctx.node_ctx.node,),
        tenant=_record_tenant(ctx, request),
        manifest=stored.manifest_digest or UNSET,
        source=stored.source or UNSET,
        is_iso=stored.is_iso or UNSET,
    )


def _record_tenant(
    ctx: CallContext, request: ImportRequest | r.ApplyVmImageRequest
) -> str | UnsetType:
    """Return the tenant for the record. For an existing image, UNSET keeps the current tenant."""
    exists = f"{request.name}:{request.version}" in ctx.node_ctx.state.images
    if exists and not request.tenant:
        return UNSET
    new = ctx.new_owner()
    return request.tenant or new


def check_catalog_name(ctx: CallContext, request: ImportRequest | r.ApplyVmImageRequest) -> None:
    """Reserve the names of the image catalogue for the tenant `shared`.

    An image that has such a name already can stay with its tenant.

    :raises BlixardError: FAILED_PRECONDITION.
    """
    key = f"{request.name}:{request.version}"
    if key not in ctx.node_ctx.image_ports.catalog or request.tenant == SHARED:
        return
    old = ctx.node_ctx.state.images.get(key)
    if old is not None and request.tenant in {"", old.owner}:
        return
    remedy = "choose another name or version"
    if not ctx.call.principal.tenants:
        remedy += ", or set the tenant shared if this is the vendor's file"
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"the name {key} is reserved for the image catalogue: {remedy}",
        field="version",
    )


def leaves_shared_image_unchanged(request: Value, state: ClusterState) -> bool:
    """Return whether a call refers to a shared image and leaves that image unchanged.

    A shared image is visible to all tenants. Two calls qualify: an export, and an ApplyVmImage call
    that declares the image exactly as it already is. Neither needs the permission to change shared
    images. A caller without that permission can therefore list all images and pass each back to
    ApplyVmImage, without being denied for the shared images.
    """
    if isinstance(request, r.ExportVmImageRequest):
        existing = state.images.get(f"{request.name}:{request.version}")
        return existing is not None and existing.owner == SHARED
    return isinstance(request, r.ApplyVmImageRequest) and is_shared_image_unchanged(request, state)


def is_shared_image_unchanged(request: r.ApplyVmImageRequest, state: ClusterState) -> bool:
    """Return whether the request declares a shared image exactly as it already is."""
    existing = state.images.get(f"{request.name}:{request.version}")
    if request.absent or existing is None or existing.owner != SHARED:
        return False
    try:
        if not matches_checksums(existing, image_sources.expected_checksums(request)):
            return False
    except BlixardError:  # this also runs before the request is validated
        return False
    wanted, placed = request.placing or Placing(), existing.placed
    return (
        request.tenant in {"", SHARED}
        and request.metadata in ({}, existing.metadata)
        and all(
            _is_equal_unordered(getattr(wanted, f), getattr(placed, f))
            for f in request.placing_mask
        )
    )


def _is_equal_unordered(wanted: int | tuple[str, ...], placed: int | tuple[str, ...]) -> bool:
    """Return whether two values are equal, ignoring the order of tuples."""
    if isinstance(wanted, int) or isinstance(placed, int):
        return wanted == placed
    return set(wanted) == set(placed)


def decode_memo(outcome: Outcome) -> ApplyMemo:
    """Return the memo stored with an ApplyVmImage result."""
    return msgspec.msgpack.decode(outcome.memo, type=ApplyMemo)


def decide_put(state: ClusterState, record: ImageRecord, memo: ApplyMemo | None = None) -> Decision:
    """Decide to create an image record, or to update an existing record.

    An update can change the metadata, the tenant, the source and the nodes that have the image.

    :raises BlixardError: ALREADY_EXISTS if the name and version belong to different content.
    """
    old = state.images.get(record.key)
    if old is not None:
        check_same_content(old, record.sha256)
        record = merge_record(record, old)
        same = (old.metadata, old.owner, old.source) == (
            record.metadata,
            record.owner,
            record.source,
        )
        is_newly_recognized = record.is_iso and not old.is_iso
        if same and not is_newly_recognized and set(record.holders) <= set(old.holders):
            return Decision(body=None)
    encoded = b"" if memo is None else msgspec.msgpack.encode(memo)
    owner = record.owner if old is None else old.owner
    record = replace(record, tenant=record.owner)
    return Decision(body=c.PutImage(image=record, owner=owner), memo=encoded)


def decide_placement(state: ClusterState, record: ImageRecord, memo: ApplyMemo) -> Decision:
    """Decide to change an image's placement: the settings for which nodes keep the image.

    A new image needs no PlaceImage command, because its record is created with the placement.
    """
    old = state.images.get(record.key)
    if old is None or old.placed == record.placed:
        return Decision(body=None)
    body = c.PlaceImage(name=old.name, version=old.version, before=old.placed, after=record.placed)
    return Decision(body=body, memo=msgspec.msgpack.encode(memo))


def merge_record(new: ImageRecord, old: ImageRecord | None) -> ImageRecord:
    """Return the new record, with omitted fields taken from the old record."""
    if old is None:
        return new
    tenant = old.tenant if new.tenant is UNSET else new.tenant
    metadata = new.metadata or old.metadata
    placing = old.placing if new.placing is UNSET else new.placing
    # Different source files can yield the same image content. Keep the first source, unless only
    # the new source has a SHA-512.
    use_new_source = old.source is UNSET or (new.made_of.sha512 and not old.made_of.sha512)
    source = new.source if use_new_source else old.source
    return replace(new, metadata=metadata, tenant=tenant, placing=placing, source=source)


def find_same_content(state: ClusterState, new: ImageRecord) -> str:
    """Return ``NAME:VERSION`` of an existing image that has the same content as `new`, or ''."""
    existing = None if new.key in state.images else state.image_by_content(new.sha256)
    return "" if existing is None else existing.key


def check_same_content(record: ImageRecord, sha256: str) -> None:
    """Raise ALREADY_EXISTS if an image with this name and version has different content."""
    if record.sha256 != sha256:
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"image {record.key} already exists with sha256 {record.sha256}, not {sha256}; image "
            "content is immutable: choose another version",
            field="version",
        )


def matches_checksums(record: ImageRecord, sums: Checksums) -> bool:
    """Return whether the checksums are known to match an image or its source file."""
    source = record.made_of
    matches = sums.sha256 in {"", record.sha256, source.sha256} and sums.sha512 in {
        "",
        source.sha512,
    }
    return bool(sums) and matches


def check_same_source(record: ImageRecord, sums: Checksums) -> None:
    """Raise ALREADY_EXISTS if the image is known to come from a different source file."""
    source = record.made_of
    if sums.sha256 not in {"", record.sha256, source.sha256}:
        if not source.form:
            check_same_content(record, sums.sha256)
        recorded, given = f"sha256 {source.sha256}", sums.sha256
    elif source.sha512 and sums.sha512 not in {"", source.sha512}:
        recorded, given = f"sha512 {source.sha512}", sums.sha512
    else:
        return
    raise BlixardError(
        Code.ALREADY_EXISTS,
        f"image {record.key} already exists and was imported from a file with {recorded}, not "
        f"{given}; image content is immutable: choose another version",
        field="version",
    )


def declared_image_yaml(request: r.ApplyVmImageRequest, sums: Checksums) -> str:
    """Return the declared image as YAML, for use before its content is stored."""
    placing = request.placing or Placing()
    return yaml_text.dump(
        {
            "name": request.name,
            "version": request.version,
            **({"sha256": sums.sha256} if sums.sha256 else {"sha512": sums.sha512}),
            "size_bytes": request.size_bytes,
            "metadata": dict(sorted(request.metadata.items())),
            **{name: value for name in request.placing_mask if (value := getattr(placing, name))},
        }
    )
