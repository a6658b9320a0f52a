"""``blixard vm exec`` and ``blixard vm cp``: requests, files and exit codes."""

from __future__ import annotations

import asyncio
import json
import os
import re
from pathlib import Path

import pytest

from blixard.model.vm import WaitCondition
from tests.cli.conftest import Run, Spawn
from tests.support.api_node import ApiNode


@pytest.fixture(autouse=True)
async def web1(cluster: ApiNode) -> None:
    await cluster.add_vm("web1")


async def communicate(
    spawn: Spawn, *arguments: str, stdin: bytes = b""
) -> tuple[int, bytes, bytes]:
    process = await spawn("vm", "exec", *arguments)
    out, err = await process.communicate(stdin)
    assert process.returncode is not None
    return process.returncode, out, err


async def test_streams_are_separate_and_the_exit_code_is_passed_on(spawn: Spawn) -> None:
    program = ("sh", "-c", "echo out; echo err >&2; exit 7")
    assert await communicate(spawn, "web1", "--", *program) == (7, b"out\n", b"err\n")


async def test_standard_input_is_piped(spawn: Spawn) -> None:
    content = bytes(range(256)) * 500
    assert await communicate(spawn, "web1", "--", "cat", stdin=content) == (0, content, b"")
    assert await communicate(spawn, "-n", "web1", "--", "cat", stdin=b"x") == (0, b"", b"")


async def test_signal_exit_code_is_128_plus_the_signal_number(spawn: Spawn) -> None:
    assert (await communicate(spawn, "web1", "--", "sh", "-c", "kill -9 $$"))[0] == 137


async def test_exit_code_is_255_if_the_program_did_not_run(spawn: Spawn) -> None:
    code, out, err = await communicate(spawn, "web1", "--", "no-such-program")
    assert (code, out) == (255, b"")
    assert err == b"blixard: error: command: VM web1 has no program 'no-such-program'\n"
    code, _, err = await communicate(spawn, "web2", "--", "true")
    assert code == 255
    assert b"did you mean web1?" in err


async def test_a_missing_exit_code_is_reported(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ExecInVm")
    result = await run("vm", "exec", "-n", "web1", "--", "true")
    assert result.code == 255 and "before the program in web1 reported its exit code" in result.err


async def test_options_reach_the_request(run: Run, cluster: ApiNode) -> None:
    words = ("vm", "exec", "-n", "--env", "A=1", "--timeout", "2m", "web1", "--", "echo", "-n")
    assert (await run(*words)).code == 0
    request = cluster.calls[0].request
    assert (request.command, request.environment) == (("echo", "-n"), {"A": "1"})
    assert (request.timeout_seconds, request.stdin) == (120, b"")


async def test_json_output_has_the_complete_result(run: Run) -> None:
    result = await run("vm", "exec", "-n", "-o", "json", "web1", "--", "sh", "-c", "echo x; exit 2")
    assert result.code == 2
    assert json.loads(result.out) == {
        "stdout": "eAo=", "stderr": "", "exited": True, "exit_code": 2, "signal": 0,
        "truncated": False,
    }  # fmt: skip


async def test_an_interrupt_ends_the_command(spawn: Spawn) -> None:
    process = await spawn("vm", "exec", "web1", "--", "sh", "-c", "echo on; sleep 3600")
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.close()
    assert await process.stdout.readline() == b"on\n"
    process.send_signal(2)
    async with asyncio.timeout(60):
        assert await process.wait() == 130


async def test_file_is_copied_in_both_directions(run: Run, tmp_path: Path) -> None:
    source = tmp_path / "a file"
    source.write_bytes(b"content" * 100_000)
    source.chmod(0o600)
    result = await run("vm", "cp", str(source), "web1:/root/")
    assert result.code == 0
    assert f"{source} is copied to web1:/root/a file (683.6 KiB, sha256 " in result.out
    back = tmp_path / "back"
    back.mkdir()
    assert (await run("vm", "cp", "web1:/root/a file", str(back))).code == 0
    assert (back / "a file").read_bytes() == source.read_bytes()
    assert (back / "a file").stat().st_mode & 0o777 == 0o600
    assert os.listdir(back) == ["a file"]


async def test_a_mode_is_given_in_octal(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    source = tmp_path / "x"
    source.write_bytes(b"")
    assert (await run("vm", "cp", "--mode", "0750", str(source), "web1:/root/x")).code == 0
    assert cluster.calls[0].request.mode == 0o750
    assert (await run("vm", "cp", "--mode", "8", str(source), "web1:/root/x")).code == 2


@pytest.mark.parametrize(
    "words", [("a", "b"), ("web1:/a", "web2:/b"), ("web1:a", "b"), ("./web1:/a", "b")]
)
async def test_one_side_must_be_in_a_vm(run: Run, words: tuple[str, str]) -> None:
    result = await run("vm", "cp", *words)
    assert result.code == 2
    assert "the other NAME:/PATH in a VM" in result.err


async def test_missing_source_is_an_error(run: Run, tmp_path: Path) -> None:
    missing = await run("vm", "cp", "web1:/root/missing", str(tmp_path / "x"))
    assert missing.code == 1
    assert not list(tmp_path.glob("*x*"))
    assert missing.err == "blixard: error: path: /root/missing in VM web1 does not exist\n"
    assert (await run("vm", "cp", str(tmp_path / "none"), "web1:/root/x")).code == 1


async def test_the_agent_is_shown(run: Run, cluster: ApiNode) -> None:
    await cluster.node.wait("web1", WaitCondition.AGENT)
    assert re.search(r"^ guest agent +connected$", (await run("vm", "show", "web1")).out, re.M)


async def test_directory_is_copied_in_both_directions(run: Run, tmp_path: Path) -> None:
    site, out = tmp_path / "site", tmp_path / "out"
    (site / "css").mkdir(parents=True)
    out.mkdir()
    (site / "css" / "main.css").write_text("body")
    (site / "logs").symlink_to("/var/log")
    result = await run("vm", "cp", str(site), "web1:/var/")
    assert (result.code, "add -r" in result.err) == (2, True)
    result = await run("vm", "cp", "-r", str(site), "web1:/var/")
    assert result.out == f"{site} is copied to web1:/var/site (2 files, 4 B)\n"
    result = await run("vm", "cp", "-r", "web1:/var/site/", str(out))
    assert "skipped: 'logs' is a link to '/var/log'" in result.err
    assert (await run("vm", "cp", "-r", "web1:/var/site/css/.", str(out))).code == 0
    assert (await run("vm", "cp", "-r", "web1:/var/site/css/main.css", str(out / "one"))).code == 0
    found = sorted(str(path.relative_to(out)) for path in out.rglob("*"))
    assert found == ["main.css", "one", "site", "site/css", "site/css/main.css"]
