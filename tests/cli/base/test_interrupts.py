"""Ctrl-C is handled between event loop callbacks, never inside a callback."""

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
    """Install Python's default SIGINT handler, and check that the test restores it."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    signal.signal(signal.SIGINT, before)


def ctrl_c() -> None:
    os.kill(os.getpid(), signal.SIGINT)


def test_interrupt_cancels_the_task_and_lets_it_clean_up() -> None:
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
def test_interrupt_does_not_disturb_a_running_callback(run: Any) -> None:
    errors: list[object] = []

    async def work() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: errors.append(context["exception"]))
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
    # asyncio.run fails this check, which is why interrupts.run exists.
    assert bool(errors) == (run is asyncio.run)


def test_second_interrupt_does_not_wait_for_cleanup() -> None:
    async def work() -> None:
        ctrl_c()
        try:
            await asyncio.Event().wait()
        finally:
            ctrl_c()
            await asyncio.Event().wait()

    with pytest.raises(KeyboardInterrupt):
        interrupts.run(work())


def test_ignored_sigint_stays_ignored() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    ended = []

    async def work() -> None:
        ctrl_c()
        await asyncio.sleep(0)
        ended.append(True)

    interrupts.run(work())
    assert ended == [True]
    signal.signal(signal.SIGINT, signal.default_int_handler)


def test_cancellation_by_the_task_itself_is_not_an_interrupt() -> None:
    async def work() -> None:
        raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        interrupts.run(work())
