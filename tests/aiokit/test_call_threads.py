from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from blixard.aiokit.call_threads import CallThreads

ROOT = Path(__file__).parents[2]


@pytest.fixture
def threads():
    threads = CallThreads("bxtest", 2)
    yield threads
    threads.stop()


def test_results_and_failures_are_returned(threads: CallThreads):
    assert threads.submit(lambda: 6 * 7).result(timeout=60) == 42
    with pytest.raises(ZeroDivisionError):
        threads.submit(lambda: 1 // 0).result(timeout=60)
    assert threads.submit(lambda: "still there").result(timeout=60)


def test_concurrency_is_limited_to_the_thread_count(threads: CallThreads):
    lock, release = threading.Lock(), threading.Event()
    running, peak = 0, 0

    def call() -> None:
        nonlocal running, peak
        with lock:
            running += 1
            peak = max(peak, running)
        release.wait(timeout=60)
        with lock:
            running -= 1

    futures = [threads.submit(call) for _ in range(6)]
    release.set()
    for future in futures:
        future.result(timeout=60)
    assert 1 <= peak <= 2


def test_call_cancelled_while_queued_never_runs(threads: CallThreads):
    release, calls = threading.Event(), []
    blocking = [threads.submit(lambda: release.wait(timeout=60)) for _ in range(2)]
    waiting = threads.submit(lambda: calls.append(1))
    assert waiting.cancel()
    release.set()
    assert all(future.result(timeout=60) for future in blocking)
    threads.submit(lambda: None).result(timeout=60)
    assert calls == []


def test_stop_lets_queued_calls_finish_and_ends_the_threads():
    threads = CallThreads("bxtest-stop", 2)
    futures = [threads.submit(lambda value=value: value) for value in range(5)]
    threads.stop()
    assert [future.result(timeout=60) for future in futures] == [0, 1, 2, 3, 4]
    for thread in threading.enumerate():
        if thread.name.startswith("bxtest-stop"):
            thread.join(timeout=60)
            assert not thread.is_alive()


def test_hung_call_does_not_prevent_process_exit():
    code = (
        "import threading\n"
        "from blixard.aiokit.call_threads import CallThreads\n"
        "CallThreads('x', 1).submit(threading.Event().wait)\n"
    )
    subprocess.run((sys.executable, "-c", code), check=True, cwd=ROOT, timeout=60)
