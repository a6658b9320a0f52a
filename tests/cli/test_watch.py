"""Checks what ``--watch`` prints for a sequence of results."""

from __future__ import annotations

import asyncio
import io
import json
import signal
import subprocess
import sys

import pytest
import yaml

from blixard.cli.base import watch
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Output, Settings
from blixard.cli.main import main
from blixard.client.aio import AsyncClient
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError, Code
from tests.support.programs.daemon import ROOT, DaemonProcess

Capture = pytest.CaptureFixture[str]
OUTAGE = BlixardError(Code.UNAVAILABLE, "no leader")
DENIED = BlixardError(Code.PERMISSION_DENIED, "the token is revoked")


async def watch_results(
    *results: list[str] | BlixardError, output: Output | None = None, note: str = ""
) -> BlixardError:
    """Watch a list that yields `results` and is then denied. Return the error that ended it."""
    remaining = iter([*results, DENIED])

    async def list_names(session: Session) -> None:
        result = next(remaining)
        if isinstance(result, BlixardError):
            raise result
        session.show_list(result, result, lambda: f"{' '.join(result)}\n")
        if note:
            session.print_note(note)

    with pytest.raises(BlixardError) as ended:
        await watch.poll(list_names, 0, Session(Settings(output=output)))
    return ended.value


async def test_a_pipe_gets_a_table_for_each_change(capsys: Capture) -> None:
    assert await watch_results(["a"], ["a"], ["a", "b"], ["a", "b"], note="slow") is DENIED
    assert capsys.readouterr() == ("a\n\na b\n", "slow\nslow\n")


async def test_json_is_one_line_for_each_change(capsys: Capture) -> None:
    await watch_results([], [], ["a", "b"], output=Output.JSON)
    assert capsys.readouterr().out == '[]\n["a", "b"]\n'


async def test_yaml_is_one_document_for_each_change(capsys: Capture) -> None:
    await watch_results(["a"], ["b"], output=Output.YAML)
    assert list(yaml.safe_load_all(capsys.readouterr().out)) == [["a"], ["b"]]


async def test_a_terminal_is_redrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    monkeypatch.setattr(sys, "stdout", terminal := Terminal())
    await watch_results(["a"], ["b"])
    assert terminal.getvalue() == "\x1b[H\x1b[2Ja\n\x1b[H\x1b[2Jb\n"


async def test_an_outage_causes_one_warning(capsys: Capture) -> None:
    assert await watch_results(["a"], OUTAGE, OUTAGE, ["a"]) is DENIED
    assert capsys.readouterr() == ("a\n\na\n", "blixard: warning: no leader; retrying\n")


async def test_an_outage_before_the_first_result_is_an_error() -> None:
    assert await watch_results(OUTAGE) is OUTAGE


@pytest.mark.parametrize("words", ["--interval 5s", "--watch --interval 0"])
def test_an_unusable_interval_is_rejected(words: str, capsys: Capture) -> None:
    assert main(["--endpoint", "unix:///nonexistent/api.sock", "vm", "list", *words.split()]) == 2
    assert "Invalid value for --interval" in capsys.readouterr().err


def test_a_process_prints_changes_until_ctrl_c(daemon: DaemonProcess) -> None:
    words = ["--endpoint", daemon.endpoint, "node", "ls", "-w", "--interval", "1s", "-o", "json"]
    with subprocess.Popen(
        [sys.executable, "-m", "blixard.cli", *words],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        # A test run in the background inherits an ignored SIGINT.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as process:
        try:
            assert process.stdout is not None
            states = (json.loads(line)[0]["state"] for line in process.stdout)
            assert next(states) == "active"
            with Client(daemon.endpoint) as client:
                client.cordon_node(daemon.name)
            assert any(state != "active" for state in states)
            process.send_signal(signal.SIGINT)
            assert (process.communicate()[1], process.returncode) == (b"", 130)
        finally:
            process.kill()


async def test_a_list_is_read_again_only_after_a_change(daemon: DaemonProcess) -> None:
    reads: asyncio.Queue[int] = asyncio.Queue()

    async def count_volumes(session: Session) -> None:
        reads.put_nowait(len(await session.client.volumes()))

    session = Session(Settings())
    async with AsyncClient(daemon.endpoint) as session.client, asyncio.TaskGroup() as group:
        task = group.create_task(watch.follow(count_volumes, 0, session))
        assert [await reads.get(), await reads.get()] == [0, 0]  # at once, and with the stream open
        await session.client.create_volume("data", 1)
        await session.client.volume("data", wait_seconds=60)
        changes = (await session.client.status()).applied_index
        while await reads.get() != 1:
            continue
        await asyncio.sleep(1)  # polling would now read the list hundreds of times
        assert reads.qsize() < changes
        task.cancel()
