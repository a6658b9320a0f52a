"""Runs the sandboxed unpacker to extract a disk from a compressed file or an archive."""

from __future__ import annotations

import json
import os
import sys

import msgspec
import structlog

from blixard.images.formats.containers import UNPACK_HINT, SourceFormat
from blixard.model.errors import invalid
from blixard.security.sandbox import Limits, Sandbox

_log = structlog.get_logger(__name__)


class UnpackResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result that the unpacker reports.

    :param layers: the compression and archive formats around the disk, outermost first.
    :param place: the disk's offset and length in the source file, if the disk can be read there
        without being extracted. None if the disk was extracted to the target file.
    """

    layers: tuple[SourceFormat, ...] = ()
    place: tuple[int, int] | None = None
    refusal: str = ""
    errno: int = 0


async def unpack(
    sandbox: Sandbox,
    source: int,
    form: SourceFormat,
    target: int,
    *,
    declared_raw: bool,
    limits: Limits,
    as_tar: bool = False,
) -> UnpackResult:
    """Extract the disk in `source` into the empty `target`.

    The caller can read the progress from the file position of `source`.

    :param as_tar: instead of extracting a disk, convert the source to a plain tar archive. The
        source must be a compressed tar archive or a zip archive.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``, if the source is damaged or does not
        contain exactly one disk.
    :raises OSError: if a file cannot be read or written; EFBIG if the size limit is exceeded.
    :raises TimeoutError: if the time limit is exceeded.
    """
    identity = sandbox.identity
    job = {
        "source": source,
        "form": form,
        "target": target,
        "declared_raw": declared_raw,
        "as_tar": as_tar,
        "limit": limits.file_bytes,
        "identity": None if identity is None else (identity.uid, identity.gid),
    }
    run_result = await Sandbox(None).run(
        sys.executable,
        ("-P", "-m", "blixard.images.unpacker", json.dumps(job)),
        fds=(source, target),
        limits=limits,
        environment={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    )
    try:
        result = msgspec.json.decode(run_result.stdout, type=UnpackResult)
    except msgspec.MsgspecError:
        result = UnpackResult()
    if result.refusal:
        raise invalid("source", result.refusal)
    if result.errno:
        raise OSError(result.errno, os.strerror(result.errno))
    if not result.layers:
        stderr = run_result.stderr.decode("utf-8", "replace")[-2000:]
        _log.warning("the unpacker returned no result", status=run_result.status, said=stderr)
        raise run_result.as_os_error() or invalid(
            "source", f"the {form.value} file could not be unpacked: {UNPACK_HINT}"
        )
    return result
