"""Ctrl-C comes between the steps of the loop, and never amid one."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from blixard.cli.base import interrupts


@pytest.fixture(autouse=True)
def handler() -> Iterator[None]:
    """Python's own, as in a command, and the one that was there afterwards."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    signal.signal(signal.SIGINT, before)


def ctrl_c() -> None:
    os.kill(os.getpid(), signal.SIGINT)


def test_it_cancels_the_work_which_cleans_up() -> None:
    steps = []

    async def work() -> None:
        ctrl_c()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            steps.append("cleaned up")

    with pytest.raises(KeyboardInterrupt):
        interrupts.run(work())
    assert steps == ["cleaned up"]


@pytest.mark.parametrize("run", [interrupts.run, asyncio.run])
def test_a_callback_that_it_comes_amid_is_not_disturbed(run: Any) -> None:
    complaints: list[object] = []

    async def work() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: complaints.append(context["exception"]))
        waiter = loop.create_future()

        def wake() -> None:
            assert not waiter.done()
            ctrl_c()
            waiter.set_result(None)

        loop.call_soon(wake)
        await waiter
        await asyncio.Event().wait()

    with pytest.raises(KeyboardInterrupt):
        run(work())
    # That of asyncio's own is why there is another.
    assert bool(complaints) == (run is asyncio.run)


def test_a_second_one_does_not_wait_for_the_end() -> None:
    async def work() -> None:
        ctrl_c()
        try:
            await asyncio.Event().wait()
        finally:
            ctrl_c()
            await asyncio.Event().wait()

    with pytest.raises(KeyboardInterrupt):
        interrupts.run(work())


def test_one_that_is_ignored_stays_ignored() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    ended = []

    async def work() -> None:
        ctrl_c()
        await asyncio.sleep(0)
        ended.append(True)

    interrupts.run(work())
    assert ended == [True]
    signal.signal(signal.SIGINT, signal.default_int_handler)


def test_a_cancellation_of_the_works_own_is_none() -> None:
    async def work() -> None:
        raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        interrupts.run(work())
