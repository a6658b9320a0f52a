"""SFTP downloads from OpenSSH's server, from a faulty server, and from non-SSH servers."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os
import random
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import blixard.images.remote
from blixard.images.remote.addresses import parse_networks
from blixard.images.remote.fetch import Downloader, DownloadLimits
from blixard.images.remote.known_hosts import fingerprint
from blixard.images.remote.ssh import SftpCredentials
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from tests.support.ssh.sftp_server import Behaviour, raw_server, sftp_server
from tests.support.ssh.sshd import Sshd, find_sshd, make_key, proxy, sshd

pytestmark = pytest.mark.skipif(find_sshd() is None, reason="sshd is not installed")

CONTENT = random.Random(7).randbytes(5 * 1024 * 1024 + 321)
SHA = hashlib.sha256(CONTENT).hexdigest()
CUT = 2_000_000
LIMITS = DownloadLimits(
    connect_seconds=60.0,
    idle_seconds=60.0,
    total_seconds=240.0,
    failures=1,
    first_pause_seconds=0.001,
)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with sshd(tmp_path_factory.mktemp("sshd")) as running:
        yield running


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[ImageStore]:
    """A store that must have no partial files and no reservations at the end of the test."""
    store = ImageStore(tmp_path / "store", max_bytes=64 << 20)
    await store.open()
    yield store
    assert list(tmp_path.rglob("*.partial")) == []
    used = sum(image.allocated_bytes for image in await store.list())
    async with await store.begin(size=(64 << 20) - used):
        pass


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "disk with %, # and ü.raw"
    path.write_bytes(CONTENT)
    return path


class SftpSetup:
    """Creates downloaders with a known_hosts file, and URLs on the test server."""

    def __init__(self, root: Path, store: ImageStore, server: Sshd) -> None:
        self.known = root / "known_hosts"
        self.known.write_text(server.known_hosts_line())
        self.server = server
        self.store = store
        self.access = SftpCredentials(known_hosts_file=self.known, key_file=server.key_file)

    def fetcher(self, allowed: str = "127.0.0.1/32", **more: Any) -> Downloader:
        options = {"limits": LIMITS, "sftp": self.access} | more
        return Downloader(self.store, allowed=parse_networks(allowed.split(",")), **options)

    def url(self, path: Path, port: int | None = None) -> str:
        quoted = "".join(
            f"%{byte:02x}" if byte in b" %#?\xc3\xbc" else chr(byte) for byte in os.fsencode(path)
        )
        return f"sftp://{self.server.user}@127.0.0.1:{port or self.server.port}{quoted}"

    async def refusal(self, url: str, code: Code = Code.FAILED_PRECONDITION, **more: Any) -> str:
        with pytest.raises(BlixardError) as caught:
            await self.fetcher(**more).fetch(url)
        assert (caught.value.code, caught.value.field) == (code, "url")
        return caught.value.message


@pytest.fixture
def remote(tmp_path: Path, store: ImageStore, server: Sshd) -> SftpSetup:
    return SftpSetup(tmp_path, store, server)


# --- Successful downloads and broken connections


async def test_download_stores_the_file_and_reports_progress(
    remote: SftpSetup, source: Path
) -> None:
    progress_reports: list[tuple[int, int | None]] = []
    stored = await remote.fetcher().fetch(
        remote.url(source), progress=lambda *done: progress_reports.append(done)
    )
    assert (stored.sha256, stored.size_bytes) == (SHA, len(CONTENT))
    assert remote.store.path(SHA).read_bytes() == CONTENT
    assert progress_reports[0] == (0, len(CONTENT)) and progress_reports[-1] == (
        len(CONTENT),
        len(CONTENT),
    )
    assert progress_reports == sorted(progress_reports)


@pytest.mark.parametrize("sha256", [SHA, ""])
async def test_a_broken_connection_is_resumed_where_the_hash_is_known(
    remote: SftpSetup, source: Path, sha256: str
) -> None:
    arrived = 0

    def cut(done: int, total: int | None) -> None:
        nonlocal arrived
        if done and not arrived:
            arrived = done
            relay.cut()

    async with proxy(remote.server.port) as relay:
        remote.known.write_text(remote.server.known_hosts_line(relay.port))
        stored = await remote.fetcher().fetch(
            remote.url(source, relay.port), expected_sha256=sha256, progress=cut
        )
    assert stored.sha256 == SHA
    assert relay.connections == 2
    assert arrived >= 1 << 20
    if sha256:
        assert relay.bytes_forwarded[-1] < len(CONTENT) - arrived + 200_000
    else:
        assert relay.bytes_forwarded[-1] > len(CONTENT)


async def test_a_connection_that_keeps_breaking_is_given_up(
    remote: SftpSetup, source: Path
) -> None:
    async with proxy(remote.server.port, *[100] * 9) as relay:
        remote.known.write_text(remote.server.known_hosts_line(relay.port))
        message = await remote.refusal(remote.url(source, relay.port))
        assert "gave up after 0 bytes" in message
        assert relay.connections == LIMITS.failures + 1


async def test_file_that_changes_during_the_download_is_read_again(
    remote: SftpSetup, source: Path
) -> None:
    touched = []

    def touch(done: int, total: int | None) -> None:
        if done and not touched:
            touched.append(done)
            os.utime(source, (1, 1))

    stored = await remote.fetcher().fetch(remote.url(source), progress=touch)
    assert touched
    assert stored.sha256 == SHA


# --- Address restrictions, host keys and authentication


async def test_private_address_is_refused_unless_allowed(remote: SftpSetup, source: Path) -> None:
    async with proxy(remote.server.port) as relay:
        remote.known.write_text(remote.server.known_hosts_line(relay.port))
        for host in ("127.0.0.1", "[::ffff:127.0.0.1]", "2130706433"):
            url = remote.url(source, relay.port).replace("127.0.0.1", host)
            message = await remote.refusal(url, Code.PERMISSION_DENIED, allowed="10.0.0.0/8")
            assert "images.allow_addresses" in message
        assert relay.connections == 0


async def test_an_unknown_host_is_named_by_its_fingerprint(remote: SftpSetup, source: Path) -> None:
    remote.known.write_text("")
    message = await remote.refusal(remote.url(source))
    expected = fingerprint_of(remote.server)
    assert f"ssh-ed25519 {expected}" in message
    assert "images.sftp_known_hosts_file" in message


async def test_changed_host_key_is_refused(remote: SftpSetup, source: Path, tmp_path: Path) -> None:
    make_key(tmp_path / "other")
    other = " ".join((tmp_path / "other.pub").read_text().split()[:2])
    remote.known.write_text(f"[127.0.0.1]:{remote.server.port} {other}\n")
    message = await remote.refusal(remote.url(source))
    assert "lists a different key" in message and fingerprint_of(remote.server) in message


async def test_host_key_of_an_unknown_type_is_refused(
    remote: SftpSetup, source: Path, tmp_path: Path
) -> None:
    make_key(tmp_path / "rsa", "rsa")
    other = " ".join((tmp_path / "rsa.pub").read_text().split()[:2])
    remote.known.write_text(f"[127.0.0.1]:{remote.server.port} {other}\n")
    assert "has no key of a type" in await remote.refusal(remote.url(source))


async def test_revoked_host_key_is_refused(remote: SftpSetup, source: Path) -> None:
    remote.known.write_text(
        remote.server.known_hosts_line() + f"@revoked * {remote.server.host_key}\n"
    )
    assert "revoked" in await remote.refusal(remote.url(source))


async def test_rsa_host_key_is_accepted(
    remote: SftpSetup, source: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with sshd(tmp_path_factory.mktemp("rsa"), key_kind="rsa") as server:
        remote.known.write_text(server.known_hosts_line())
        remote.access = SftpCredentials(known_hosts_file=remote.known, key_file=server.key_file)
        assert (await remote.fetcher().fetch(remote.url(source, server.port))).sha256 == SHA


async def test_rejected_login_is_reported(remote: SftpSetup, source: Path, tmp_path: Path) -> None:
    key = make_key(tmp_path / "stranger")
    remote.access = SftpCredentials(known_hosts_file=remote.known, key_file=key)
    message = await remote.refusal(remote.url(source))
    assert f"rejected the login of {remote.server.user}" in message


@pytest.mark.parametrize("missing", ["known_hosts_file", "key_file"])
async def test_sftp_requires_both_settings(remote: SftpSetup, source: Path, missing: str) -> None:
    access = {"known_hosts_file": remote.known, "key_file": remote.server.key_file, missing: None}
    message = await remote.refusal(remote.url(source), sftp=SftpCredentials(**access))
    assert "images.sftp_known_hosts_file" in message and "images.sftp_key_file" in message


async def test_unusable_key_and_known_hosts_files_are_reported(
    remote: SftpSetup, source: Path, tmp_path: Path
) -> None:
    async def refusal_with(**fields: Path) -> str:
        options = {"known_hosts_file": remote.known, "key_file": remote.server.key_file} | fields
        return await remote.refusal(remote.url(source), sftp=SftpCredentials(**options))

    assert "does not exist" in await refusal_with(known_hosts_file=tmp_path / "none")
    assert "does not exist" in await refusal_with(known_hosts_file=tmp_path)
    assert "cannot be read" in await refusal_with(key_file=tmp_path / "none")
    assert "not a regular file" in await refusal_with(key_file=tmp_path)
    junk = tmp_path / "junk"
    junk.write_text("-----BEGIN OPENSSH PRIVATE KEY-----\nSECRET\n")
    junk.chmod(0o600)
    message = await refusal_with(key_file=junk)
    assert "is not a usable private key" in message and "SECRET" not in message
    locked = make_key(tmp_path / "locked", passphrase="SECRET")
    assert "passphrase" in await refusal_with(key_file=locked)
    open_key = make_key(tmp_path / "open")
    open_key.chmod(0o640)
    assert "chmod 0600" in await refusal_with(key_file=open_key)


async def test_missing_paramiko_is_reported(
    remote: SftpSetup, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "paramiko", None)
    monkeypatch.delitem(sys.modules, "blixard.images.remote.ssh_session", raising=False)
    monkeypatch.delattr(blixard.images.remote, "ssh_session", raising=False)
    assert "pip install paramiko" in await remote.refusal(remote.url(source))


# --- Remote paths and their content


async def test_only_existing_regular_files_are_downloaded(
    remote: SftpSetup, tmp_path: Path
) -> None:
    os.mkfifo(tmp_path / "fifo")
    for path in (tmp_path, tmp_path / "fifo", Path("/dev/zero")):
        async with asyncio.timeout(60):
            assert "not a regular file" in await remote.refusal(remote.url(path))
    assert "no such file" in await remote.refusal(remote.url(tmp_path / "none"), Code.NOT_FOUND)


async def test_wrong_hash_and_unsupported_format_are_refused(
    remote: SftpSetup, source: Path
) -> None:
    with pytest.raises(BlixardError) as caught:
        await remote.fetcher().fetch(remote.url(source), expected_sha256="0" * 64)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")
    source.write_bytes(b"KDMV" + CONTENT)
    with pytest.raises(BlixardError, match="VMDK"):
        await remote.fetcher().fetch(remote.url(source))


async def test_file_larger_than_the_store_is_refused(remote: SftpSetup, tmp_path: Path) -> None:
    big = tmp_path / "big.raw"
    big.touch()
    os.truncate(big, 1 << 40)
    with pytest.raises(BlixardError) as caught:
        await remote.fetcher().fetch(remote.url(big))
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


# --- A full disk at each step


async def test_disk_full_at_the_start_fails_cleanly(
    small_disk: Path, remote: SftpSetup, source: Path
) -> None:
    await check_full_disk(remote, small_disk, source, before=0)


@pytest.mark.parametrize("arrived", [1, 1 << 20, 2 << 20])
async def test_disk_full_during_the_download_fails_cleanly(
    small_disk: Path, remote: SftpSetup, source: Path, arrived: int
) -> None:
    source.write_bytes(CONTENT[: 3 << 20])
    await check_full_disk(remote, small_disk, source, before=arrived)


@pytest.mark.parametrize("call", ["fsync", "link", "mkdir"])
async def test_disk_full_at_the_commit_fails_cleanly(
    remote: SftpSetup, source: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    def no_space(*_: object, **__: object) -> None:
        raise OSError(28, os.strerror(28))

    with monkeypatch.context() as patch:
        patch.setattr(os, call, no_space)
        with pytest.raises(BlixardError, match="is full") as caught:
            await remote.fetcher().fetch(remote.url(source))
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert await remote.store.list() == ()
    assert (await remote.fetcher().fetch(remote.url(source))).sha256 == SHA


async def check_full_disk(remote: SftpSetup, disk: Path, source: Path, *, before: int) -> None:
    """Fill the disk after `before` bytes have arrived, and check that the import leaves nothing."""
    store = ImageStore(disk / "store")
    await store.open()
    ballast = disk / "ballast"

    def fill(done: int, total: int | None) -> None:
        if done >= before and not ballast.exists():
            with ballast.open("wb", buffering=0) as file:
                free = os.statvfs(disk).f_bavail * os.statvfs(disk).f_frsize
                os.posix_fallocate(file.fileno(), 0, free)

    if before == 0:
        fill(0, None)
    remote.store = store
    with pytest.raises(BlixardError) as caught:
        await remote.fetcher().fetch(remote.url(source), progress=fill)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert [path for path in disk.rglob("*") if path.is_file()] == [ballast]


# --- Faulty servers and cancellation


@pytest.mark.parametrize(
    ("behaviour", "code", "message"),
    [
        (Behaviour(CONTENT, part=1000), None, ""),
        (Behaviour(CONTENT, size=len(CONTENT) - 10), Code.INVALID_ARGUMENT, "expected"),
        (
            Behaviour(CONTENT, size=len(CONTENT) + 1),
            Code.FAILED_PRECONDITION,
            "sent fewer bytes than it announced",
        ),
        (Behaviour(CONTENT, size=1 << 62), Code.RESOURCE_EXHAUSTED, "is full"),
        (Behaviour(CONTENT, size=None), None, ""),
        (Behaviour(CONTENT, mode=None), None, ""),
        (Behaviour(CONTENT, mode=0o020644), Code.FAILED_PRECONDITION, "not a regular file"),
        (Behaviour(CONTENT, stall_at=CUT), Code.FAILED_PRECONDITION, "stopped responding"),
    ],
    ids=["short", "understated", "overstated", "huge", "sizeless", "modeless", "device", "stall"],
)
async def test_faulty_server_is_tolerated_or_reported(
    remote: SftpSetup, tmp_path: Path, behaviour: Behaviour, code: Code | None, message: str
) -> None:
    with sftp_server(behaviour, make_key(tmp_path / "host")) as server:
        remote.known.write_text(server.known)
        limits = replace(LIMITS, idle_seconds=0.5) if behaviour.stall_at is not None else LIMITS
        fetcher = remote.fetcher(limits=limits)
        work = fetcher.fetch(remote.url(Path("/x"), server.port), expected_sha256=SHA)
        if code is None:
            assert (await work).sha256 == SHA
            return
        with pytest.raises(BlixardError, match=message) as caught:
            await work
        assert caught.value.code is code


async def test_a_file_of_unknown_length_needs_its_hash(remote: SftpSetup, tmp_path: Path) -> None:
    with sftp_server(Behaviour(CONTENT, size=None), make_key(tmp_path / "host")) as server:
        remote.known.write_text(server.known)
        with pytest.raises(BlixardError) as caught:
            await remote.fetcher().fetch(remote.url(Path("/x"), server.port))
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")


@pytest.mark.parametrize(
    "first",
    [
        b"",
        b"HTTP/1.1 400 SECRET\r\n\r\n",
        b"SSH-2.0-SECRET\r\n",
        b"SSH-2.0-x\r\n" + b"\x7f\xff\xff\xf0" + bytes(8 << 20),
        b"SECRET\n" * 200,
        b"SSH-1.5-SECRET\r\n",
    ],
    ids=["silent", "http", "hello", "packet", "chatter", "old"],
)
async def test_non_ssh_server_fails_without_echoing_its_output(
    remote: SftpSetup, first: bytes
) -> None:
    limits = DownloadLimits(connect_seconds=0.5, failures=0)
    with raw_server(first) as port:
        message = await remote.refusal(remote.url(Path("/x"), port), limits=limits)
    assert "SECRET" not in message


async def test_cancellation_closes_the_connection(remote: SftpSetup, tmp_path: Path) -> None:
    arrived = asyncio.Event()
    behaviour = Behaviour(CONTENT, stall_at=CUT)
    patient = DownloadLimits(connect_seconds=60.0, idle_seconds=600.0)
    with sftp_server(behaviour, make_key(tmp_path / "host")) as server:
        async with proxy(server.port) as relay, asyncio.timeout(60):
            remote.known.write_text(server.known.replace(str(server.port), str(relay.port)))
            fetching = asyncio.get_running_loop().create_task(
                remote.fetcher(limits=patient).fetch(
                    remote.url(Path("/x"), relay.port), progress=lambda *_: arrived.set()
                )
            )
            await arrived.wait()
            fetching.cancel()
            await asyncio.wait({fetching})
            assert fetching.cancelled()
            await relay.finished.wait()
    assert not [name for name in os.listdir("/proc/self/task") if _is_sftp_thread(name)]


async def test_cancellation_works_during_the_handshake(remote: SftpSetup) -> None:
    patient = DownloadLimits(connect_seconds=600.0)
    with raw_server(b"SSH-2.0-x\r\n") as port:
        async with proxy(port) as relay, asyncio.timeout(60):
            remote.known.write_text(remote.server.known_hosts_line(relay.port))
            fetching = asyncio.get_running_loop().create_task(
                remote.fetcher(limits=patient).fetch(remote.url(Path("/x"), relay.port))
            )
            await relay.started.wait()
            fetching.cancel()
            await asyncio.wait({fetching})
            assert fetching.cancelled()


def _is_sftp_thread(task: str) -> bool:
    try:
        return Path(f"/proc/self/task/{task}/comm").read_text().startswith("sftp")
    except (FileNotFoundError, ProcessLookupError):
        return False


def fingerprint_of(server: Sshd) -> str:
    return fingerprint(base64.b64decode(server.host_key.split()[1]))
