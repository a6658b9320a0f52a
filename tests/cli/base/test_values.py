"""What the command makes of typed values, of files, and of terminals that are not UTF-8."""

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


def give(monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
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


async def test_a_label_with_a_comma_stays_one_and_is_warned_of(run: Run, cluster: ApiNode) -> None:
    ran = await run(*CREATE, "--label", "a=b,c=d", "--label", "zones=a,b")
    assert cluster.vms["web1"].spec.labels == {"a": "b,c=d", "zones": "a,b"}
    assert ran.err == (
        "blixard: warning: --label: 'a' has the one value 'b,c=d'; --labels takes several\n"
    )


async def test_a_disk_in_place_of_a_text_is_refused_by_its_size(run: Run, tmp_path: Path) -> None:
    with (tmp_path / "disk").open("wb") as disk:
        disk.truncate(1 << 40)
    ran = await run(*CREATE, "--user-data", str(tmp_path / "disk"))
    assert (ran.code, "1.0 TiB are too much for a text: at most 4 MiB" in ran.err) == (2, True)
    ran = await run("policy", "check", "/dev/zero")
    assert (ran.code, "/dev/zero: it is too much for a text" in ran.err) == (2, True)


async def test_keys_a_password_and_packages_become_user_data(
    run: Run, cluster: ApiNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = [public_key(number) for number in range(3)]
    (tmp_path / "keys.pub").write_text("\r\n".join(keys[:2]), encoding="utf-16")
    monkeypatch.setenv("HOME", str(tmp_path))
    give(monkeypatch, b"hush hush\r\n")
    options = ("--ssh-key=~/keys.pub", "--ssh-key", keys[2], "--password", "-")
    assert (await run(*CREATE, *options, "--packages", "nginx,curl", "--packages", "git")).code == 0
    assert yaml.safe_load(cluster.request("CreateVm").spec.user_data) == {
        "ssh_authorized_keys": keys,
        "password": passwords.hashed("hush hush", "web1"),
        "chpasswd": {"expire": False},
        "packages": ["nginx", "curl", "git"],
    }


async def test_user_data_goes_with_them(
    run: Run, cluster: ApiNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    give(monkeypatch, b"\xef\xbb\xbf#!/bin/sh\n")
    await run(*CREATE, "--user-data", "-", "--packages", "git")
    assert cluster.request("CreateVm").spec.user_data == first_boot.user_data(
        "#!/bin/sh\n", [], "", ["git"]
    )


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (("--password", "-", "--user-data", "-"), "another option has read standard input"),
        (("--password", ""), "--password: it is empty"),
        (("--ssh-key", "nowhere.pub"), "nowhere.pub: No such file"),
        (("--ssh-key", "-----BEGIN OPENSSH PRIVATE KEY-----\nhush"), "this is a private key"),
        (("--user-data", "-", "--packages", "git"), "--user-data: keys, a password and packages"),
        (("--labels", "a=b,c"), "'c' is not KEY=VALUE"),
    ],
)
async def test_what_is_refused_makes_no_vm(
    run: Run,
    cluster: ApiNode,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
    said: str,
) -> None:
    give(monkeypatch, b"hush")
    ran = await run(*CREATE, *options)
    assert (ran.code, cluster.vms) == (2, {})
    assert said in ran.err
    assert "hush" not in ran.err


async def test_a_terminal_is_asked_twice_and_shows_nothing(spawn: Spawn, cluster: ApiNode) -> None:
    ours, theirs = pty.openpty()
    # Without a controlling terminal, the question goes to standard error.
    process = await spawn(*CREATE, "--password", "-", stdin=theirs, start_new_session=True)
    assert process.stderr is not None
    for question in (b"Password: ", b"Repeat password: "):
        await process.stderr.readuntil(question)
        os.write(ours, b"hush\n")
    assert await process.wait() == 0
    os.write(theirs, b"end")
    assert await asyncio.to_thread(os.read, ours, 100) == b"end"
    os.close(ours)
    os.close(theirs)
    assert passwords.hashed("hush", "web1") in cluster.request("CreateVm").spec.user_data


@pytest.mark.parametrize("encoding", ["ascii", "iso-8859-15"])
async def test_a_terminal_that_lacks_characters(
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
async def test_an_argument_in_another_encoding_is_a_message(
    run: Run, arguments: tuple[str, ...]
) -> None:
    ran = await run(*arguments)
    assert ran.code in {1, 2}
    assert ran.err.startswith("blixard: error: ")
    assert "UTF-8" in ran.err


async def test_closed_streams(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", None)
    monkeypatch.setattr(sys, "stdout", None)
    with_nobody = [await run(*CREATE), await run("vm", "delete", "web1")]
    sys.stdin.close()
    sys.stdout.close()
    assert [ran.code for ran in with_nobody] == [0, 2]
    assert "Nobody is here to ask" in with_nobody[1].err
