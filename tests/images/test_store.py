from __future__ import annotations

import asyncio
import contextlib
import fcntl
import hashlib
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from structlog.stdlib import PositionalArgumentsFormatter
from structlog.testing import capture_logs

from blixard.images.blobs.stored import StoredImage
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat

MIB = 2**20
FilesBelow = Callable[[Path], list[str]]


def sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


async def put(store: ImageStore, content: bytes, **options: str) -> StoredImage:
    async with await store.begin(size=len(content), **options) as upload:
        await upload.write(content)
        return await upload.commit()


@contextlib.contextmanager
def opened(path: Path) -> Iterator[int]:
    fd = os.open(path, os.O_RDONLY)
    try:
        yield fd
    finally:
        os.close(fd)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


async def test_an_upload_is_found_under_its_hash(
    store: ImageStore, files_below: FilesBelow
) -> None:
    content = b"boot" + bytes(3 * MIB) + b"tail"
    async with await store.begin(size=None, expected_sha256=sha256(content)) as upload:
        for start in range(0, len(content), 65_537):
            await upload.write(content[start : start + 65_537])
        assert await store.list() == ()
        image = await upload.commit()
    assert image == StoredImage(
        sha256=sha256(content),
        size_bytes=len(content),
        allocated_bytes=2 * 4096,
        format=ImageFormat.RAW,
        virtual_size_bytes=3 * MIB + 512,
        manifest_digest=image.manifest_digest,
    )
    assert store.path(image.sha256).read_bytes() == content
    assert await store.get(image.sha256) == image
    assert await store.list() == (image,)
    assert files_below(store.root) == [
        f"manifests/{image.sha256}",
        f"sha256/{image.sha256[:2]}/{image.sha256}",
    ]


async def test_other_users_can_read_images_but_not_list_them(
    store: ImageStore,
) -> None:
    previous = os.umask(0o077)
    try:
        image = await put(store, b"disk")
    finally:
        os.umask(previous)
    path = store.path(image.sha256)
    assert mode(path) == 0o444
    assert [mode(each) for each in (path.parent, path.parent.parent, store.root)] == [0o711] * 3
    assert mode(store.root / "partial") == 0o700


async def test_a_store_is_the_same_after_it_is_opened_again(store: ImageStore) -> None:
    images = sorted([await put(store, bytes([n])) for n in range(1, 9)], key=lambda i: i.sha256)
    again = ImageStore(store.root)
    await again.open()
    assert await again.list() == tuple(images)


async def test_the_same_content_twice_is_one_file(store: ImageStore) -> None:
    first = await put(store, b"disk" * 1000)
    inode = store.path(first.sha256).stat().st_ino
    assert await put(store, b"disk" * 1000) == first
    assert store.path(first.sha256).stat().st_ino == inode
    images = await asyncio.gather(*(put(store, b"other" * MIB) for _ in range(8)))
    assert len(set(images)) == 1
    assert len(await store.list()) == 2


async def test_concurrent_uploads_do_not_interfere(store: ImageStore) -> None:
    contents = [os.urandom(MIB + number) for number in range(12)]
    images = await asyncio.gather(*(put(store, content) for content in contents))
    assert [image.sha256 for image in images] == [sha256(content) for content in contents]
    for image, content in zip(images, contents, strict=True):
        assert store.path(image.sha256).read_bytes() == content


@pytest.mark.parametrize(
    ("declared", "field", "message"),
    [
        (
            {"size": 4, "expected_sha256": "0" * 64},
            "sha256",
            f"expected {'0' * 64}, the content has {sha256(b'disk')}",
        ),
        ({"size": 3}, "size", "declared size is 3 bytes, but at least 4"),
        ({"size": 5}, "size", "declared size is 5 bytes, but only 4 bytes were received"),
        ({"size": 4, "declared_format": "qcow2"}, "format", "declared format is qcow2"),
    ],
)
async def test_content_that_contradicts_the_declaration_is_refused(
    store: ImageStore,
    files_below: FilesBelow,
    declared: dict[str, Any],
    field: str,
    message: str,
) -> None:
    upload = await store.begin(**declared)
    with pytest.raises(BlixardError, match=message) as caught:
        await upload.write(b"disk")
        await upload.commit()
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert caught.value.field == field
    assert files_below(store.root) == []
    with pytest.raises(BlixardError, match="the upload is aborted") as ended:
        await upload.write(b"")
    assert ended.value.code is Code.FAILED_PRECONDITION


async def test_unsupported_format_is_refused_at_the_first_bytes(
    store: ImageStore, files_below: FilesBelow
) -> None:
    upload = await store.begin(size=MIB)
    await upload.write(b"KD")
    with pytest.raises(BlixardError, match="the content is VMDK"):
        await upload.write(b"MV" + bytes(8192))
    assert files_below(store.root) == []


async def test_invalid_requests_are_refused_before_any_data(
    store: ImageStore, files_below: FilesBelow
) -> None:
    requests: list[tuple[str, dict[str, Any]]] = [
        ("size", {"size": -1}),
        ("format", {"size": 1, "declared_format": "vmdk"}),
        ("sha256", {"size": 1, "expected_sha256": "A" * 64}),
        ("sha256", {"size": 1, "expected_sha256": "a" * 63 + "\n"}),
    ]
    for field, request in requests:
        with pytest.raises(BlixardError) as caught:
            await store.begin(**request)
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert files_below(store.root) == []


@pytest.mark.parametrize("name", ["", "../" * 20 + "{tmp}/kept", "a" * 65, "A" * 64, "ａ" * 64])
async def test_only_a_hash_becomes_a_path(store: ImageStore, tmp_path: Path, name: str) -> None:
    (tmp_path / "kept").write_bytes(b"none of the store's")
    name = name.format(tmp=str(tmp_path).lstrip("/"))
    with pytest.raises(BlixardError) as caught:
        store.path(name)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")
    for call in (store.get, store.delete):
        with pytest.raises(BlixardError):
            await call(name)
    with pytest.raises(BlixardError):
        async with store.hold(name):
            raise AssertionError("held")
    assert (tmp_path / "kept").exists()


async def test_a_qcow2_keeps_its_format(
    store: ImageStore, tmp_path: Path, qemu_img: Callable[..., None]
) -> None:
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", path, "1G")
    with opened(path) as fd:
        image = await store.import_fd(fd, declared_format="qcow2")
    assert (image.format, image.virtual_size_bytes) == (ImageFormat.QCOW2, 2**30)
    qemu_img("check", "-f", "qcow2", store.path(image.sha256))


async def test_a_file_is_imported_with_its_holes(store: ImageStore, tmp_path: Path) -> None:
    path = tmp_path / "disk.raw"
    with path.open("wb") as file:
        file.truncate(100 * MIB + 100)
        for offset in (0, 5 * MIB + 4096, 70 * MIB):
            file.seek(offset)
            file.write(os.urandom(10_000))
    seen: list[tuple[int, int | None]] = []
    with opened(path) as fd:
        image = await store.import_fd(
            fd,
            expected_sha256=sha256(path.read_bytes()),
            progress=lambda done, total: seen.append((done, total)),
        )
    assert image.size_bytes == 100 * MIB + 100
    assert image.allocated_bytes <= 9 * 4096
    assert store.path(image.sha256).read_bytes() == path.read_bytes()
    assert seen == sorted(set(seen))
    assert len(seen) == 4
    assert seen[-1] == (image.size_bytes, image.size_bytes)


async def test_zeros_that_the_source_allocates_become_holes(
    store: ImageStore, tmp_path: Path
) -> None:
    path = tmp_path / "disk.raw"
    path.write_bytes(b"boot" + bytes(4 * MIB))
    with opened(path) as fd:
        image = await store.import_fd(fd)
    assert path.stat().st_blocks * 512 > 4 * MIB
    assert image.allocated_bytes == 4096


@pytest.mark.parametrize("change", ["append", "rewrite", "truncate"])
async def test_a_source_that_changes_while_it_is_read_is_refused(
    store: ImageStore, tmp_path: Path, files_below: FilesBelow, change: str
) -> None:
    path = tmp_path / "disk.raw"
    path.write_bytes(os.urandom(80 * MIB))

    def meddle(done: int, _total: int | None) -> None:
        if done > 40 * MIB:
            return
        with path.open("r+b") as file:
            if change == "truncate":
                file.truncate(50 * MIB)
            else:
                file.seek(0, os.SEEK_END if change == "append" else os.SEEK_SET)
                file.write(b"meddled")

    with opened(path) as fd, pytest.raises(BlixardError, match="changed while") as caught:
        await store.import_fd(fd, progress=meddle)
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "source")
    assert files_below(store.root) == []


async def test_only_regular_files_are_imported(store: ImageStore, tmp_path: Path) -> None:
    for path in (tmp_path, Path("/dev/zero")):
        with opened(path) as fd, pytest.raises(BlixardError, match="regular file") as caught:
            await store.import_fd(fd)
        assert caught.value.code is Code.INVALID_ARGUMENT


async def test_delete_and_hold_exclude_each_other(store: ImageStore) -> None:
    image = await put(store, b"disk")
    other_process = ImageStore(store.root)
    async with store.hold(image.sha256) as path, store.hold(image.sha256):
        assert path == store.path(image.sha256)
        for each in (store, other_process):
            with pytest.raises(BlixardError, match="is in use") as caught:
                await each.delete(image.sha256)
            assert caught.value.code is Code.FAILED_PRECONDITION
        assert path.read_bytes() == b"disk"
    assert await store.delete(image.sha256) is True
    assert await store.delete(image.sha256) is False
    assert await store.get(image.sha256) is None
    with pytest.raises(BlixardError) as gone:
        async with store.hold(image.sha256):
            raise AssertionError("held")
    assert gone.value.code is Code.NOT_FOUND


async def test_holding_and_deleting_at_once_never_loses_a_held_image(store: ImageStore) -> None:
    image = await put(store, b"disk")

    async def use() -> None:
        with contextlib.suppress(BlixardError):
            async with store.hold(image.sha256) as path:
                for _ in range(5):
                    assert path.read_bytes() == b"disk"
                    await asyncio.sleep(0)

    async def churn() -> None:
        with contextlib.suppress(BlixardError):
            await store.delete(image.sha256)
        await put(store, b"disk")

    for _ in range(20):
        await asyncio.gather(use(), churn(), use(), churn())
    assert await store.list() == (image,)


async def test_an_image_deleted_between_open_and_lock_is_not_held(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = await put(store, b"disk")
    lock = fcntl.flock

    def delete_then_lock(fd: int, operation: int) -> None:
        store.path(image.sha256).unlink(missing_ok=True)
        lock(fd, operation)

    monkeypatch.setattr(fcntl, "flock", delete_then_lock)
    with pytest.raises(BlixardError) as caught:
        async with store.hold(image.sha256):
            raise AssertionError("held")
    assert caught.value.code is Code.NOT_FOUND


async def test_the_file_is_durable_before_its_name_and_the_name_before_success(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await put(store, b"make the directories")
    calls: list[str] = []
    fsync, link = os.fsync, os.link

    def record_fsync(fd: int) -> None:
        calls.append("fsync directory" if stat.S_ISDIR(os.fstat(fd).st_mode) else "fsync file")
        fsync(fd)

    def record_link(source: Path, target: Path) -> None:
        calls.append("link")
        link(source, target)

    async with await store.begin(size=4) as upload:
        await upload.write(b"disk")
        monkeypatch.setattr(os, "fsync", record_fsync)
        monkeypatch.setattr(os, "link", record_link)
        image = await upload.commit()
    order = [calls.index(call) for call in ("fsync file", "link")]
    assert order == sorted(order)
    assert calls[-1] == "fsync directory"
    assert store.path(image.sha256).exists()


async def test_failed_begin_releases_its_reservation(tmp_path: Path) -> None:
    store = ImageStore(tmp_path / "store", max_bytes=MIB)
    await store.open()
    (store.root / "partial").rmdir()
    with pytest.raises(BlixardError, match="cannot create a file") as caught:
        await store.begin(size=MIB)
    assert caught.value.code is Code.INTERNAL
    await store.open()
    await put(store, os.urandom(MIB))


async def test_damaged_image_is_reported_omitted_and_replaceable(store: ImageStore) -> None:
    intact, damaged = await put(store, b"sound"), await put(store, b"damaged" * 1000)
    os.truncate(store.path(damaged.sha256), 0)
    with pytest.raises(BlixardError, match="is damaged") as caught:
        await store.get(damaged.sha256)
    assert caught.value.code is Code.INTERNAL
    with capture_logs([PositionalArgumentsFormatter()]) as logs:
        assert await store.list() == (intact,)
    assert any(damaged.sha256 in entry["event"] for entry in logs)
    assert await put(store, b"damaged" * 1000) == damaged
    assert store.path(damaged.sha256).read_bytes() == b"damaged" * 1000


async def test_store_size_limit_is_enforced(tmp_path: Path) -> None:
    store = ImageStore(tmp_path / "store", max_bytes=4 * MIB)
    await store.open()
    image = await put(store, os.urandom(3 * MIB))
    with pytest.raises(BlixardError, match="is limited to 4194304 bytes") as caught:
        await store.begin(size=2 * MIB)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    async with await store.begin(size=None) as unknown:
        await unknown.write(os.urandom(MIB))
        with pytest.raises(BlixardError, match="is limited to 4194304 bytes"):
            await unknown.write(b"one more")
    async with await store.begin(size=MIB), asyncio.timeout(60):
        with pytest.raises(BlixardError, match=", 0 bytes available"):
            await store.begin(size=1)
    await store.delete(image.sha256)
    await put(store, os.urandom(4 * MIB))


async def test_only_real_images_are_listed(store: ImageStore) -> None:
    (store.root / "sha256" / "zz").mkdir()
    (store.root / "sha256" / "zz" / ("z" * 64)).write_bytes(b"foreign")
    (store.root / "sha256" / "note.txt").write_bytes(b"foreign")
    assert await store.list() == ()
