"""Checks the tables of a qcow2 image with a sandboxed qemu-img before the image is stored.

`blixard.images.formats.qcow2` validates only the header. QEMU's own parser validates the tables
before any guest depends on the image. The parser runs in a sandbox, so an image that exploits it
gains no privileges.
"""

from __future__ import annotations

import asyncio
import json

import structlog

from blixard.model.errors import BlixardError, Code, invalid
from blixard.security.sandbox import Limits, Sandbox, fd_path

LIMITS = Limits(wall_seconds=600.0, cpu_seconds=300, memory_bytes=1 << 30, file_bytes=0)
"""1 GiB of memory is ample for counting the clusters of a 16 TiB file with 64 KiB clusters."""

CONCURRENCY = 2
_EXIT_LEAKED_CLUSTERS = 3  # exit status of `qemu-img check` for leaked clusters, which are harmless

_REWRITE_HINT = "rewrite the image: qemu-img convert -O qcow2 SOURCE TARGET.qcow2"

_log = structlog.get_logger(__name__)


class Qcow2Checker:
    """Runs `qemu-img check` on images, at most `CONCURRENCY` at a time."""

    def __init__(
        self, sandbox: Sandbox, *, program: str = "qemu-img", limits: Limits = LIMITS
    ) -> None:
        self._sandbox = sandbox
        self._program = program
        self._limits = limits
        self._slots = asyncio.Semaphore(CONCURRENCY)

    async def __call__(self, fd: int) -> None:
        """Check the tables of a world-readable qcow2 file. No other file is opened.

        :raises BlixardError: INVALID_ARGUMENT, field ``source``, if qemu-img finds errors or
            exceeds its limits; FAILED_PRECONDITION if qemu-img is not installed.
        """
        file = {"driver": "file", "filename": fd_path(fd)}
        image = json.dumps({"driver": "qcow2", "backing": None, "file": file})
        arguments = ("check", "-q", f"json:{image}")
        try:
            async with self._slots:
                result = await self._sandbox.run(
                    self._program, arguments, fds=(fd,), limits=self._limits
                )
        except FileNotFoundError as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"{error.args[-1]} is not installed on this host"
            ) from error
        except TimeoutError as error:
            seconds = f"{self._limits.wall_seconds:g} s"
            raise invalid(
                "source",
                f"the tables of the qcow2 image could not be checked within {seconds}; "
                f"{_REWRITE_HINT}",
            ) from error
        if result.status not in {0, _EXIT_LEAKED_CLUSTERS}:
            output = (result.stdout + result.stderr).decode("utf-8", "replace")
            # Log the output but do not return it to the caller, because QEMU may quote from the
            # untrusted file.
            _log.warning("image failed qemu-img check", status=result.status, said=output[-2000:])
            raise invalid("source", _rejection_message(result.status, self._limits))


def _rejection_message(status: int, limits: Limits) -> str:
    if status == 2:
        return (
            "damaged qcow2 image: qemu-img check found errors in its tables; repair it: qemu-img "
            "check -r all SOURCE"
        )
    return (
        f"qemu-img cannot read the tables of the qcow2 image within {limits.memory_bytes >> 20} "
        f"MiB of memory and {limits.cpu_seconds} s of CPU time (it exited with status {status}); "
        f"{_REWRITE_HINT}"
    )
