"""Turns a long-running image task into a stream of progress updates."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, TypeVar

from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import ProgressListener
from blixard.images.importing.checksums import StepProgress
from blixard.model import requests as r
from blixard.model.image import ImportPhase

PROGRESS_SECONDS = 0.2


T = TypeVar("T")


@dataclass(frozen=True)
class TaskResult(Generic[T]):
    """The last item of `run_with_progress`, which holds the task's result."""

    result: T


async def run_with_progress(
    start: Callable[[ProgressListener], Coroutine[Any, Any, T]], *, name: str, total_bytes: int
) -> AsyncGenerator[tuple[int, int] | TaskResult[T], None]:
    """Run a task, yield (bytes done, total bytes) several times per second, then its result.

    Closing the generator cancels the task and waits for it to end.

    :param start: starts the task, which reports progress to the callback it is given.
    :param total_bytes: the expected total, or 0 if unknown.
    :raises BlixardError: the task's error.
    """
    done = (0, total_bytes)

    def on_progress(done_bytes: int, of_bytes: int | None) -> None:
        nonlocal done
        done = (done_bytes, of_bytes or total_bytes)

    task = spawn(start(on_progress), name=name, on_failure=_ignore_failure)
    try:
        while not (await asyncio.wait({task}, timeout=PROGRESS_SECONDS))[0]:
            yield done
        result = await task
    finally:
        if not task.done():
            await cancel_and_wait(task)
    yield TaskResult(result)


async def stream_import(
    start: Callable[[ProgressListener, StepProgress], Coroutine[Any, Any, StoredImage]],
    *,
    name: str,
    total_bytes: int,
) -> AsyncGenerator[r.ImportProgress | StoredImage, None]:
    """Run an import with `run_with_progress`. The last item is the stored image."""
    step = ""

    def run_import(progress: ProgressListener) -> Coroutine[Any, Any, StoredImage]:
        def on_step(current_step: str, done_bytes: int, of_bytes: int | None) -> None:
            nonlocal step
            step = current_step
            progress(done_bytes, of_bytes)

        return start(partial(on_step, ""), on_step)

    async with aclosing(run_with_progress(run_import, name=name, total_bytes=total_bytes)) as items:
        async for item in items:
            if isinstance(item, TaskResult):
                size = item.result.size_bytes
                yield progress_item(ImportPhase.RECORDING, (size, size))
                yield item.result
            else:
                yield replace(progress_item(ImportPhase.COPYING, item), step=step)


def progress_item(phase: ImportPhase, done: tuple[int, int]) -> r.ImportProgress:
    """Return a progress item for a phase and (bytes done, total bytes)."""
    return r.ImportProgress(phase=phase, done_bytes=done[0], total_bytes=done[1])


def last_item(reply: r.ImageReply) -> r.ImportProgress:
    """Return the final item of an import's stream."""
    size = 0 if reply.image is None else reply.image.size_bytes
    return r.ImportProgress(
        phase=ImportPhase.DONE,
        done_bytes=size,
        total_bytes=size,
        image=reply.image,
        changed=reply.changed,
        same_as=reply.same_as,
        warnings=reply.warnings,
    )


def _ignore_failure(_: BaseException) -> None:
    """Ignore a task's failure, which is raised where the task is awaited."""
