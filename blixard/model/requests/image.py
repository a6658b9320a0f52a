"""Requests and replies of ImageService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.image import Image, ImageFormat, ImportPhase, Placing


class ShareVmImageRequest(Value, frozen=True):
    """`path` lies on the node; `format` None means detect.

    `sha256` and `checksum` are the source's, as it is published; empty means not checked.
    `checksum` may be a SHA-512, and both may be lines of a list such as SHA256SUMS.
    """

    name: str = ""
    version: str = ""
    path: str = ""
    format: ImageFormat | None = None
    sha256: str = ""
    metadata: dict[str, str] = {}
    tenant: str = ""
    checksum: str = ""


class FetchVmImageRequest(Value, frozen=True):
    """`url` is http, https or sftp; an http one needs a checksum. Else as ShareVmImageRequest.

    `checksum` may also be the https address of a list. `username`, `password` and `headers` go to
    the URL's own server, and are kept nowhere.
    """

    name: str = ""
    version: str = ""
    url: str = ""
    format: ImageFormat | None = None
    sha256: str = ""
    metadata: dict[str, str] = {}
    tenant: str = ""
    checksum: str = ""
    username: str = ""
    password: str = ""
    headers: dict[str, str] = {}


class ImportProgress(Value, frozen=True):
    """The last item has phase DONE, the image, and what else ImageReply says.

    `step` says what the bytes of phase COPYING count, where that is not their arrival: resuming,
    unpacking, converting or hashing.
    """

    phase: ImportPhase = ImportPhase.COPYING
    done_bytes: int = 0
    total_bytes: int = 0
    image: Image | None = None
    changed: bool = False
    same_as: str = ""
    warnings: tuple[str, ...] = ()
    step: str = ""


class UploadVmImageRequest(Value, frozen=True):
    """`size_bytes` 0 means unknown; otherwise the file must have exactly that length.

    What arrives of a `resumable` one is kept if it is interrupted. GetVmImageUpload then gives the
    `offset_bytes` at which a later body begins, and the `offset_sha256` of what is before them.
    """

    name: str = ""
    version: str = ""
    format: ImageFormat | None = None
    sha256: str = ""
    size_bytes: int = 0
    metadata: dict[str, str] = {}
    tenant: str = ""
    checksum: str = ""
    resumable: bool = False
    offset_bytes: int = 0
    offset_sha256: str = ""


class GetVmImageUploadRequest(Value, frozen=True):
    name: str = ""
    version: str = ""


class GetVmImageUploadReply(Value, frozen=True):
    """The caller's own upload on this node: what an interrupted one has left, and the `step` of one
    whose bytes are all here.
    """

    kept_bytes: int = 0
    kept_sha256: str = ""
    step: str = ""
    done_bytes: int = 0
    total_bytes: int = 0


class ApplyVmImageRequest(Value, frozen=True):
    """`metadata`, where given, replace the recorded ones; empty ones leave them as they are.

    `placing_mask` names the fields of `placing` that count.
    """

    name: str = ""
    version: str = ""
    absent: bool = False
    sha256: str = ""
    size_bytes: int = 0
    metadata: dict[str, str] = {}
    dry_run: bool = False
    tenant: str = ""
    placing: Placing | None = None
    placing_mask: tuple[str, ...] = ()
    checksum: str = ""


class ApplyVmImageReply(Value, frozen=True):
    changed: bool = False
    before: str = ""
    after: str = ""
    needs_content: bool = False
    image: Image | None = None
    same_as: str = ""
    warnings: tuple[str, ...] = ()


class GetVmImageRequest(Value, frozen=True):
    """An empty version means the newest; a given sha256 must agree."""

    name: str = ""
    version: str = ""
    sha256: str = ""


class ListVmImagesRequest(Value, frozen=True):
    name: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListVmImagesReply(Value, frozen=True):
    images: tuple[Image, ...] = ()
    next_page_token: str = ""


class DeleteVmImageRequest(Value, frozen=True):
    name: str = ""
    version: str = ""


class ImageReply(Value, frozen=True):
    """`same_as`: the image, as ``NAME:VERSION``, whose content a new one has too."""

    image: Image | None = None
    changed: bool = False
    same_as: str = ""
    warnings: tuple[str, ...] = ()


class VerifyVmImageRequest(Value, frozen=True):
    name: str = ""
    version: str = ""


class VerifyProgress(Value, frozen=True):
    """The last item is `done`; its `problem` says what is wrong with the image, or is empty."""

    done_bytes: int = 0
    total_bytes: int = 0
    done: bool = False
    problem: str = ""


class ExportVmImageRequest(Value, frozen=True):
    name: str = ""
    version: str = ""


class ImageExtent(Value, frozen=True):
    """The next bytes of an image: `zeros` zero bytes, then `data`."""

    zeros: int = 0
    data: bytes = b""
