"""A pytest plugin that runs each mutant against the tests that reach it, in a forked process.

mutmut's own runner starts a pytest session for each mutant, and runs every test that calls the
function. This plugin collects once, selects tests by line, and runs the cheapest test first.
"""

from __future__ import annotations

import inspect
import os
import pickle
import resource
import signal
import sys
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple, TypeVar

import pytest
from _pytest.runner import runtestprotocol

from scripts.mutation import cache
from scripts.mutation.mutant import Mutant

T = TypeVar("T")

MEMORY_LIMIT_BYTES = 4 << 30
TIMEOUT = "timeout"


class Baseline(NamedTuple):
    """The CPU time of a test without a mutant, and the lines that it executes, with their paths."""

    seconds: float
    lines: frozenset[tuple[str, int]]


class Runner:
    """Fills `killers` with the test that fails for each mutant, or with '' for a survivor.

    :param sources: the text of each mutated module, by path.
    """

    def __init__(
        self, mutants: Sequence[Mutant], sources: Mapping[str, str], cpu_seconds: float
    ) -> None:
        self.killers: dict[Mutant, str] = {}
        self._mutants, self._sources = mutants, sources
        self._cpu_seconds = cpu_seconds
        self._seconds: dict[pytest.Item, float] = {}
        self._tests_by_line: defaultdict[tuple[str, int], set[pytest.Item]] = defaultdict(set)
        self._versions: dict[Path, str] = {}

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Failed("the tests could not be collected")
        files = defaultdict(list)
        for test in session.items:
            # Asynchronous tests run control loops, which would act on a mutant's decisions.
            if isinstance(test, pytest.Function) and not inspect.iscoroutinefunction(test.obj):
                files[test.path].append(test)
        steps = [partial(self._load_baselines, path, tests) for path, tests in files.items()]
        # The keys are hashes, so a run that spends its budget has tested a random sample.
        shuffled = sorted(self._mutants, key=lambda mutant: mutant.key)
        steps += [partial(self._test_mutant, mutant) for mutant in shuffled]
        for number, step in enumerate(steps, 1):
            if sum(os.times()[:4]) >= self._cpu_seconds:
                break
            step()
            if number % 100 == 0:
                print(f"tested {len(self.killers)} of {len(self._mutants)} mutants", flush=True)
        return True

    def _load_baselines(self, path: Path, tests: list[pytest.Item]) -> None:
        self._versions[path] = cache.digest(path.read_text(), [test.nodeid for test in tests])
        key = cache.digest(self._versions[path], self._sources)
        baselines = cache.load(key, lambda: _in_fork(partial(self._measure, tests)))
        for test, baseline in zip(tests, baselines, strict=True):
            self._seconds[test] = baseline.seconds
            for line in baseline.lines:
                self._tests_by_line[line].add(test)

    def _measure(self, tests: list[pytest.Item]) -> list[Baseline]:
        paths = {os.path.abspath(path): path for path in self._sources}
        lines: set[tuple[str, int]] = set()

        def trace(frame: FrameType, _event: str, _argument: object) -> Any:
            if (path := paths.get(frame.f_code.co_filename)) is None:
                return None
            lines.add((path, frame.f_lineno))
            return trace

        baselines = []
        for test, following in zip_longest(tests, tests[1:]):
            lines.clear()
            began = time.process_time()
            sys.settrace(trace)
            if failure := _run_test(test, following):
                raise RuntimeError(f"{test.nodeid} fails without a mutant:\n{failure}")
            baselines.append(Baseline(time.process_time() - began, frozenset(lines)))
        seconds = sum(baseline.seconds for baseline in baselines)
        print(f"traced {tests[0].location[0]} in {seconds:.1f} CPU seconds", flush=True)
        return baselines

    def _test_mutant(self, mutant: Mutant) -> None:
        tests = {test for line in mutant.lines for test in self._tests_by_line[mutant.path, line]}
        # For each version of a test file that has run: the test that failed, or ''.
        results: dict[str, str] = cache.load(mutant.key, dict)
        known = {test: results.get(self._versions[test.path]) for test in tests}
        killer = min(filter(None, known.values()), default="")
        untried = sorted((test for test in tests if known[test] is None), key=self._seconds.get)
        if untried and not killer:
            try:
                index = _in_fork(partial(self._first_failure, mutant, untried))
            except TimeoutError:
                killer = TIMEOUT
            else:
                if index is not None:
                    killer, untried = untried[index].nodeid, [untried[index]]
            results |= {self._versions[test.path]: killer for test in untried}
            cache.store(mutant.key, results)
        self.killers[mutant] = killer

    def _first_failure(self, mutant: Mutant, tests: list[pytest.Item]) -> int | None:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_LIMIT_BYTES, MEMORY_LIMIT_BYTES))
        mutant.activate(self._sources[mutant.path])
        for index, (test, following) in enumerate(zip_longest(tests, tests[1:])):
            # The timer counts CPU time, so that a busy machine does not change the result.
            signal.setitimer(signal.ITIMER_PROF, 2 + 5 * self._seconds[test])
            if _run_test(test, following):
                return index
        return None


def _run_test(test: pytest.Item, following: pytest.Item | None) -> str:
    """Return the description of the test's failure, or ''."""
    reports = runtestprotocol(test, log=False, nextitem=following)
    return "".join(report.longreprtext for report in reports if report.failed)


def _in_fork(work: Callable[[], T]) -> T:
    """Return the result of `work`. Raise TimeoutError if its CPU timer has ended the process."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        try:
            with suppress(KeyboardInterrupt), open(writer, "wb") as pipe:
                pickle.dump(work(), pipe)
        except Exception:
            traceback.print_exc()
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, "rb") as pipe:
        data = pipe.read()
    if os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -signal.SIGPROF:
        raise TimeoutError
    if not data:
        pytest.exit("a test process ended without a result", returncode=1)
    result: T = pickle.loads(data)
    return result
