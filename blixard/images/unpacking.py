"""Has the unpacker take a disk out of a compressed file or an archive, in the sandbox."""

from __future__ import annotations

import json
import os
import sys

import msgspec
import structlog

from blixard.images.forms import UNPACK, Form
from blixard.model.errors import invalid
from blixard.security.sandbox import Limits, Sandbox

_log = structlog.get_logger(__name__)


class Unpacked(msgspec.Struct, frozen=True, kw_only=True):
    """What the unpacker says.

    :param layers: those around the disk, the outermost first.
    :param place: offset and length where the disk lies in the source as it is; else it was written.
    """

    layers: tuple[Form, ...] = ()
    place: tuple[int, int] | None = None
    refusal: str = ""
    errno: int = 0


async def unpack(
    sandbox: Sandbox,
    source: int,
    form: Form,
    target: int,
    *,
    declared_raw: bool,
    limits: Limits,
    as_tar: bool = False,
) -> Unpacked:
    """Write the disk that a file holds into an empty one. The source's position tells how far.

    :param as_tar: write all files of a compressed tar or a zip archive instead, as a plain tar.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``, where it is damaged or does not hold
        just one disk.
    :raises OSError: where a file cannot be read or written; EFBIG past the limit.
    :raises TimeoutError: past the limit.
    """
    who = sandbox.identity
    job = {
        "source": source,
        "form": form,
        "target": target,
        "declared_raw": declared_raw,
        "as_tar": as_tar,
        "limit": limits.file_bytes,
        "identity": None if who is None else (who.uid, who.gid),
    }
    ended = await Sandbox(None).run(
        sys.executable,
        ("-P", "-m", "blixard.images.unpacker", json.dumps(job)),
        fds=(source, target),
        limits=limits,
        environment={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    )
    try:
        answer = msgspec.json.decode(ended.output, type=Unpacked)
    except msgspec.MsgspecError:
        answer = Unpacked()
    if answer.refusal:
        raise invalid("source", answer.refusal)
    if answer.errno:
        raise OSError(answer.errno, os.strerror(answer.errno))
    if not answer.layers:
        said = ended.errors.decode("utf-8", "replace")[-2000:]
        _log.warning("the unpacker gave no answer", status=ended.status, said=said)
        raise ended.as_os_error() or invalid(
            "source", f"the {form.value} file cannot be read here: {UNPACK}"
        )
    return answer
