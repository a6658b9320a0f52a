"""How the CLI handles typed values, files, and terminals that do not use UTF-8."""

from __future__ import annotations

import asyncio
import io
import json
import os
import pty
import sys
from pathlib import Path

import pytest
import yaml

from blixard.cloud_init import first_boot, passwords
from blixard.model.vm import DiskSpec
from tests.cli.conftest import Run, Spawn
from tests.support.api_node import ApiNode
from tests.support.ssh.public_keys import public_key

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1", "--vcpus", "1", "--memory", "2Gi")
TEXT = "Büro 東京 \U0001f680"


def set_stdin(monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))


async def test_typed_values_reach_the_spec(run: Run, cluster: ApiNode) -> None:
    options = ("--labels", "a=b, c=d", "--label", "e=f", "--autostart-delay", "1m 30s")
    more = ("--nic", "mac=52-54-00-AA-BB-CC", "--volume", "data, size=1 GiB, ro")
    assert (await run(*CREATE, *options, *more))[::2] == (0, "")
    spec = cluster.vms["web1"].spec
    assert (spec.memory_mib, spec.autostart_delay_seconds) == (2048, 90)
    assert spec.labels == {"a": "b", "c": "d", "e": "f"}
    assert spec.nics[0].mac == "52:54:00:aa:bb:cc"
    assert spec.disks == (DiskSpec(volume="data", size_mib=1024, read_only=True),)


async def test_label_with_a_comma_is_one_value_and_causes_a_warning(
    run: Run, cluster: ApiNode
) -> None:
    result = await run(*CREATE, "--label", "a=b,c=d", "--label", "zones=a,b")
    assert cluster.vms["web1"].spec.labels == {"a": "b,c=d", "zones": "a,b"}
    assert result.err == (
        "blixard: warning: --label: 'a' has the single value 'b,c=d'; use --labels for several "
        "pairs\n"
    )


async def test_oversized_text_file_is_rejected(run: Run, tmp_path: Path) -> None:
    with (tmp_path / "disk").open("wb") as disk:
        disk.truncate(1 << 40)
    result = await run(*CREATE, "--user-data", str(tmp_path / "disk"))
    assert (result.code, "1.0 TiB is too large for a text file: at most 4 MiB" in result.err) == (
        2,
        True,
    )
    result = await run("policy", "check", "/dev/zero")
    assert (result.code, "/dev/zero: the input is too large for a text file" in result.err) == (
        2,
        True,
    )


async def test_keys_a_password_and_packages_become_user_data(
    run: Run, cluster: ApiNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = [public_key(number) for number in range(3)]
    (tmp_path / "keys.pub").write_text("\r\n".join(keys[:2]), encoding="utf-16")
    monkeypatch.setenv("HOME", str(tmp_path))
    set_stdin(monkeypatch, b"hush hush\r\n")
    options = ("--ssh-key=~/keys.pub", "--ssh-key", keys[2], "--password", "-")
    assert (await run(*CREATE, *options, "--packages", "nginx,curl", "--packages", "git")).code == 0
    assert yaml.safe_load(cluster.request("CreateVm").spec.user_data) == {
        "ssh_authorized_keys": keys,
        "password": passwords.hashed("hush hush", "web1"),
        "chpasswd": {"expire": False},
        "packages": ["nginx", "curl", "git"],
    }


async def test_a_key_for_an_unreachable_vm_causes_a_warning(run: Run, cluster: ApiNode) -> None:
    create = (*CREATE, "--ssh-key", public_key(1))
    assert "SSH cannot reach web1" in (await run(*create)).err
    assert "SSH" not in (await run(*create, "--nic", "network=nat")).err


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("vm restore", "vm backup restore"),
        ("vm revert", "vm snapshot revert"),
        ("node add", "cluster join"),
        ("node remove", "cluster remove"),
        ("volume attach", "vm update NAME --add-volume VOLUME"),
    ],
)
async def test_the_command_for_an_intention_is_suggested(run: Run, words: str, meant: str) -> None:
    assert f"'blixard {meant}'" in (await run(*words.split(), "x")).err


async def test_short_help_of_a_long_command_names_every_option(run: Run) -> None:
    short, full = [(await run("vm", "create", flag)).out for flag in ("-h", "--help")]
    assert len(short.splitlines()) < len(full.splitlines()) / 3
    assert "--deletion-protection" in short


async def test_a_group_of_the_next_level_is_suggested(run: Run) -> None:
    assert "Did you mean 'blixard vm backup'?" in (await run("backup", "list")).err


async def test_user_data_is_merged_with_first_boot_options(
    run: Run, cluster: ApiNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_stdin(monkeypatch, b"\xef\xbb\xbf#!/bin/sh\n")
    await run(*CREATE, "--user-data", "-", "--packages", "git")
    assert cluster.request("CreateVm").spec.user_data == first_boot.user_data(
        "#!/bin/sh\n", [], "", ["git"]
    )


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--password", "-", "--user-data", "-"), "another option has already read standard input"),
        (("--password", ""), "--password: the password is empty"),
        (("--ssh-key", "nowhere.pub"), "nowhere.pub: No such file"),
        (("--ssh-key", "-----BEGIN OPENSSH PRIVATE KEY-----\nhush"), "this is a private key"),
        (("--user-data", "-", "--packages", "git"), "--user-data: keys, a password and packages"),
        (("--labels", "a=b,c"), "'c' is not KEY=VALUE"),
    ],
)
async def test_invalid_options_create_no_vm(
    run: Run,
    cluster: ApiNode,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
    message: str,
) -> None:
    set_stdin(monkeypatch, b"hush")
    result = await run(*CREATE, *options)
    assert (result.code, cluster.vms) == (2, {})
    assert message in result.err
    assert "hush" not in result.err


async def test_password_prompt_asks_twice_without_echo(spawn: Spawn, cluster: ApiNode) -> None:
    outer, inner = pty.openpty()
    # Without a controlling terminal, the question goes to standard error.
    process = await spawn(*CREATE, "--password", "-", stdin=inner, start_new_session=True)
    assert process.stderr is not None
    for question in (b"Password: ", b"Repeat password: "):
        await process.stderr.readuntil(question)
        os.write(outer, b"hush\n")
    assert await process.wait() == 0
    os.write(inner, b"end")
    assert await asyncio.to_thread(os.read, outer, 100) == b"end"
    os.close(outer)
    os.close(inner)
    assert passwords.hashed("hush", "web1") in cluster.request("CreateVm").spec.user_data


@pytest.mark.parametrize("encoding", ["ascii", "iso-8859-15"])
async def test_output_is_escaped_on_a_terminal_that_lacks_characters(
    run: Run, cluster: ApiNode, monkeypatch: pytest.MonkeyPatch, encoding: str
) -> None:
    await cluster.add_vm("web1", description=TEXT)

    async def shown(*options: str) -> bytes:
        written = io.BytesIO()
        monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(written, encoding=encoding))
        assert (await run("vm", "show", "web1", *options)).code == 0
        return written.getvalue()

    assert TEXT.encode(encoding, "backslashreplace") in await shown()
    assert json.loads(await shown("-o", "json"))["spec"]["description"] == TEXT
    assert yaml.safe_load(await shown("-o", "yaml"))["spec"]["description"] == TEXT


@pytest.mark.parametrize(
    "arguments",
    [
        ("vm", "show", "b\udcfcro"),
        ("vm", "list", "--label", "a=b\udcfcro"),
        ("token", "create", "--name", "b\udcfcro", "--role", "viewer"),
        (*CREATE, "--description", "b\udcfcro"),
    ],
)
async def test_argument_that_is_not_utf8_is_reported_as_an_error(
    run: Run, arguments: tuple[str, ...]
) -> None:
    result = await run(*arguments)
    assert result.code in {1, 2}
    assert result.err.startswith("blixard: error: ")
    assert "UTF-8" in result.err


async def test_commands_work_with_closed_standard_streams(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", None)
    monkeypatch.setattr(sys, "stdout", None)
    results = [await run(*CREATE), await run("vm", "delete", "web1")]
    sys.stdin.close()
    sys.stdout.close()
    assert [result.code for result in results] == [0, 2]
    assert "Cannot ask without a terminal" in results[1].err
