"""Against OpenSSH's server, one that lies, and ones that are none."""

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
    """Checked in the end: no partial file stays, no space is reserved, no descriptor is open."""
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


class Place:
    """A fetcher with a list of known hosts, and URLs on a server."""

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
def place(tmp_path: Path, store: ImageStore, server: Sshd) -> Place:
    return Place(tmp_path, store, server)


# --- the plain case, and broken connections


async def test_the_plain_case(place: Place, source: Path) -> None:
    told: list[tuple[int, int | None]] = []
    stored = await place.fetcher().fetch(
        place.url(source), progress=lambda *done: told.append(done)
    )
    assert (stored.sha256, stored.size_bytes) == (SHA, len(CONTENT))
    assert place.store.path(SHA).read_bytes() == CONTENT
    assert told[0] == (0, len(CONTENT)) and told[-1] == (len(CONTENT), len(CONTENT))
    assert told == sorted(told)


@pytest.mark.parametrize("sha256", [SHA, ""])
async def test_a_broken_connection_is_resumed_where_the_hash_is_known(
    place: Place, source: Path, sha256: str
) -> None:
    arrived = 0

    def cut(done: int, total: int | None) -> None:
        nonlocal arrived
        if done and not arrived:
            arrived = done
            between.cut()

    async with proxy(place.server.port) as between:
        place.known.write_text(place.server.known_hosts_line(between.port))
        stored = await place.fetcher().fetch(
            place.url(source, between.port), expected_sha256=sha256, progress=cut
        )
    assert stored.sha256 == SHA
    assert between.connections == 2
    assert arrived >= 1 << 20
    if sha256:
        assert between.bytes_forwarded[-1] < len(CONTENT) - arrived + 200_000
    else:
        assert between.bytes_forwarded[-1] > len(CONTENT)


async def test_a_connection_that_keeps_breaking_is_given_up(place: Place, source: Path) -> None:
    async with proxy(place.server.port, *[100] * 9) as between:
        place.known.write_text(place.server.known_hosts_line(between.port))
        message = await place.refusal(place.url(source, between.port))
        assert "given up after 0 bytes" in message
        assert between.connections == LIMITS.failures + 1


async def test_a_file_that_changes_while_it_is_read_is_read_anew(
    place: Place, source: Path
) -> None:
    touched = []

    def touch(done: int, total: int | None) -> None:
        if done and not touched:
            touched.append(done)
            os.utime(source, (1, 1))

    stored = await place.fetcher().fetch(place.url(source), progress=touch)
    assert touched
    assert stored.sha256 == SHA


# --- who may be connected to, and who is let in


async def test_no_inner_address_without_leave(place: Place, source: Path) -> None:
    async with proxy(place.server.port) as between:
        place.known.write_text(place.server.known_hosts_line(between.port))
        for host in ("127.0.0.1", "[::ffff:127.0.0.1]", "2130706433"):
            url = place.url(source, between.port).replace("127.0.0.1", host)
            message = await place.refusal(url, Code.PERMISSION_DENIED, allowed="10.0.0.0/8")
            assert "images.allow_addresses" in message
        assert between.connections == 0


async def test_an_unknown_host_is_named_by_its_fingerprint(place: Place, source: Path) -> None:
    place.known.write_text("")
    message = await place.refusal(place.url(source))
    wanted = fingerprint_of(place.server)
    assert f"ssh-ed25519 {wanted}" in message
    assert "images.sftp_known_hosts_file" in message


async def test_another_key_than_the_known_one(place: Place, source: Path, tmp_path: Path) -> None:
    make_key(tmp_path / "other")
    other = " ".join((tmp_path / "other.pub").read_text().split()[:2])
    place.known.write_text(f"[127.0.0.1]:{place.server.port} {other}\n")
    message = await place.refusal(place.url(source))
    assert "has another" in message and fingerprint_of(place.server) in message


async def test_only_another_type_of_key_is_known(
    place: Place, source: Path, tmp_path: Path
) -> None:
    make_key(tmp_path / "rsa", "rsa")
    other = " ".join((tmp_path / "rsa.pub").read_text().split()[:2])
    place.known.write_text(f"[127.0.0.1]:{place.server.port} {other}\n")
    assert "no host key of a type" in await place.refusal(place.url(source))


async def test_a_revoked_key(place: Place, source: Path) -> None:
    place.known.write_text(
        place.server.known_hosts_line() + f"@revoked * {place.server.host_key}\n"
    )
    assert "revoked" in await place.refusal(place.url(source))


async def test_an_rsa_host_key(
    place: Place, source: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with sshd(tmp_path_factory.mktemp("rsa"), key_kind="rsa") as server:
        place.known.write_text(server.known_hosts_line())
        place.access = SftpCredentials(known_hosts_file=place.known, key_file=server.key_file)
        assert (await place.fetcher().fetch(place.url(source, server.port))).sha256 == SHA


async def test_a_key_that_is_not_let_in(place: Place, source: Path, tmp_path: Path) -> None:
    key = make_key(tmp_path / "stranger")
    place.access = SftpCredentials(known_hosts_file=place.known, key_file=key)
    message = await place.refusal(place.url(source))
    assert f"does not let {place.server.user} in" in message


@pytest.mark.parametrize("missing", ["known_hosts_file", "key_file"])
async def test_without_settings_there_is_no_sftp(place: Place, source: Path, missing: str) -> None:
    access = {"known_hosts_file": place.known, "key_file": place.server.key_file, missing: None}
    message = await place.refusal(place.url(source), sftp=SftpCredentials(**access))
    assert "images.sftp_known_hosts_file" in message and "images.sftp_key_file" in message


async def test_files_that_cannot_be_used(place: Place, source: Path, tmp_path: Path) -> None:
    async def said(**fields: Path) -> str:
        given = {"known_hosts_file": place.known, "key_file": place.server.key_file} | fields
        return await place.refusal(place.url(source), sftp=SftpCredentials(**given))

    assert "is not there" in await said(known_hosts_file=tmp_path / "none")
    assert "is not there" in await said(known_hosts_file=tmp_path)
    assert "cannot be read" in await said(key_file=tmp_path / "none")
    assert "not a regular file" in await said(key_file=tmp_path)
    junk = tmp_path / "junk"
    junk.write_text("-----BEGIN OPENSSH PRIVATE KEY-----\nSECRET\n")
    junk.chmod(0o600)
    message = await said(key_file=junk)
    assert "no private key that can be used" in message and "SECRET" not in message
    locked = make_key(tmp_path / "locked", passphrase="SECRET")
    assert "passphrase" in await said(key_file=locked)
    open_key = make_key(tmp_path / "open")
    open_key.chmod(0o640)
    assert "chmod 0600" in await said(key_file=open_key)


async def test_without_the_extra(
    place: Place, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "paramiko", None)
    monkeypatch.delitem(sys.modules, "blixard.images.remote.ssh_session", raising=False)
    monkeypatch.delattr(blixard.images.remote, "ssh_session", raising=False)
    assert "pip install paramiko" in await place.refusal(place.url(source))


# --- what a path may lead to


async def test_what_is_no_file(place: Place, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    for path in (tmp_path, tmp_path / "fifo", Path("/dev/zero")):
        async with asyncio.timeout(60):
            assert "not a regular file" in await place.refusal(place.url(path))
    assert "no such file" in await place.refusal(place.url(tmp_path / "none"), Code.NOT_FOUND)


async def test_a_wrong_hash_and_a_strange_format(place: Place, source: Path) -> None:
    with pytest.raises(BlixardError) as caught:
        await place.fetcher().fetch(place.url(source), expected_sha256="0" * 64)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")
    source.write_bytes(b"KDMV" + CONTENT)
    with pytest.raises(BlixardError, match="VMDK"):
        await place.fetcher().fetch(place.url(source))


async def test_larger_than_the_store(place: Place, tmp_path: Path) -> None:
    big = tmp_path / "big.raw"
    big.touch()
    os.truncate(big, 1 << 40)
    with pytest.raises(BlixardError) as caught:
        await place.fetcher().fetch(place.url(big))
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


# --- a full disk at each step


async def test_a_full_disk_at_the_start(small_disk: Path, place: Place, source: Path) -> None:
    await full(place, small_disk, source, before=0)


@pytest.mark.parametrize("arrived", [1, 1 << 20, 2 << 20])
async def test_a_disk_that_fills_up_on_the_way(
    small_disk: Path, place: Place, source: Path, arrived: int
) -> None:
    source.write_bytes(CONTENT[: 3 << 20])
    await full(place, small_disk, source, before=arrived)


@pytest.mark.parametrize("call", ["fsync", "link", "mkdir"])
async def test_a_disk_that_is_full_at_the_end(
    place: Place, source: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    def no_space(*_: object, **__: object) -> None:
        raise OSError(28, os.strerror(28))

    with monkeypatch.context() as patch:
        patch.setattr(os, call, no_space)
        with pytest.raises(BlixardError, match="is full") as caught:
            await place.fetcher().fetch(place.url(source))
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert await place.store.list() == ()
    assert (await place.fetcher().fetch(place.url(source))).sha256 == SHA


async def full(place: Place, disk: Path, source: Path, *, before: int) -> None:
    """Something else fills the disk when so much has arrived; nothing of the import stays."""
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
    place.store = store
    with pytest.raises(BlixardError) as caught:
        await place.fetcher().fetch(place.url(source), progress=fill)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert [path for path in disk.rglob("*") if path.is_file()] == [ballast]


# --- servers that lie, and callers that leave


@pytest.mark.parametrize(
    ("how", "code", "said"),
    [
        (Behaviour(CONTENT, part=1000), None, ""),
        (Behaviour(CONTENT, size=len(CONTENT) - 10), Code.INVALID_ARGUMENT, "expected"),
        (Behaviour(CONTENT, size=len(CONTENT) + 1), Code.FAILED_PRECONDITION, "sent less"),
        (Behaviour(CONTENT, size=1 << 62), Code.RESOURCE_EXHAUSTED, "is full"),
        (Behaviour(CONTENT, size=None), None, ""),
        (Behaviour(CONTENT, mode=None), None, ""),
        (Behaviour(CONTENT, mode=0o020644), Code.FAILED_PRECONDITION, "not a regular file"),
        (Behaviour(CONTENT, stall_at=CUT), Code.FAILED_PRECONDITION, "fell silent"),
    ],
    ids=["short", "understated", "overstated", "huge", "sizeless", "modeless", "device", "stall"],
)
async def test_a_server_that_lies(
    place: Place, tmp_path: Path, how: Behaviour, code: Code | None, said: str
) -> None:
    with sftp_server(how, make_key(tmp_path / "host")) as server:
        place.known.write_text(server.known)
        limits = replace(LIMITS, idle_seconds=0.5) if how.stall_at is not None else LIMITS
        fetcher = place.fetcher(limits=limits)
        work = fetcher.fetch(place.url(Path("/x"), server.port), expected_sha256=SHA)
        if code is None:
            assert (await work).sha256 == SHA
            return
        with pytest.raises(BlixardError, match=said) as caught:
            await work
        assert caught.value.code is code


async def test_a_file_of_unknown_length_needs_its_hash(place: Place, tmp_path: Path) -> None:
    with sftp_server(Behaviour(CONTENT, size=None), make_key(tmp_path / "host")) as server:
        place.known.write_text(server.known)
        with pytest.raises(BlixardError) as caught:
            await place.fetcher().fetch(place.url(Path("/x"), server.port))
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
async def test_what_is_no_ssh(place: Place, first: bytes) -> None:
    limits = DownloadLimits(connect_seconds=0.5, failures=0)
    with raw_server(first) as port:
        message = await place.refusal(place.url(Path("/x"), port), limits=limits)
    assert "SECRET" not in message


async def test_a_caller_that_leaves_ends_the_connection(place: Place, tmp_path: Path) -> None:
    arrived = asyncio.Event()
    how = Behaviour(CONTENT, stall_at=CUT)
    patient = DownloadLimits(connect_seconds=60.0, idle_seconds=600.0)
    with sftp_server(how, make_key(tmp_path / "host")) as server:
        async with proxy(server.port) as between, asyncio.timeout(60):
            place.known.write_text(server.known.replace(str(server.port), str(between.port)))
            fetching = asyncio.get_running_loop().create_task(
                place.fetcher(limits=patient).fetch(
                    place.url(Path("/x"), between.port), progress=lambda *_: arrived.set()
                )
            )
            await arrived.wait()
            fetching.cancel()
            await asyncio.wait({fetching})
            assert fetching.cancelled()
            await between.finished.wait()
    assert not [name for name in os.listdir("/proc/self/task") if _is_ours(name)]


async def test_a_caller_that_leaves_during_the_handshake(place: Place) -> None:
    patient = DownloadLimits(connect_seconds=600.0)
    with raw_server(b"SSH-2.0-x\r\n") as port:
        async with proxy(port) as between, asyncio.timeout(60):
            place.known.write_text(place.server.known_hosts_line(between.port))
            fetching = asyncio.get_running_loop().create_task(
                place.fetcher(limits=patient).fetch(place.url(Path("/x"), between.port))
            )
            await between.started.wait()
            fetching.cancel()
            await asyncio.wait({fetching})
            assert fetching.cancelled()


def _is_ours(task: str) -> bool:
    try:
        return Path(f"/proc/self/task/{task}/comm").read_text().startswith("sftp")
    except (FileNotFoundError, ProcessLookupError):
        return False


def fingerprint_of(server: Sshd) -> str:
    return fingerprint(base64.b64decode(server.host_key.split()[1]))
