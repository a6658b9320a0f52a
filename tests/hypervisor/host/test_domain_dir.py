"""The contents of a domain's directory after each kind of failure."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Domain, Overlay, Seed
from blixard.hypervisor.host.domain_dir import prepare_storage
from blixard.hypervisor.host.files import (
    make_directory,
    remove_directory,
    supports_direct_io,
    translate_os_error,
    write_private,
)
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.values import example_domain


@pytest.fixture
def domain(tmp_path: Path) -> Domain:
    directory = tmp_path / "domains" / "one"
    return example_domain(
        directory=str(directory),
        console_log=str(directory / "console.log"),
        overlay=Overlay(
            path=str(directory / "root"), base_path="/b", base_format="raw", size_bytes=512
        ),
        seed=Seed(path=str(directory / "seed"), hostname="h", instance_id="i", user_data="secret"),
    )


async def make(overlay: Overlay) -> bool:
    path = Path(overlay.path)
    if path.exists():
        return False
    path.write_text("disk")
    return True


def content(domain: Domain) -> dict[str, bytes] | None:
    directory = Path(domain.directory)
    if not directory.exists():
        return None
    return {path.name: path.read_bytes() for path in directory.iterdir()}


async def prepare(
    domain: Domain,
    failure: Exception | None = None,
    make_overlay: Callable[[Overlay], Awaitable[bool]] = make,
) -> None:
    async with prepare_storage(domain, make_overlay):
        if failure is not None:
            raise failure


async def test_files_exist_inside_and_after_the_block(domain: Domain):
    async with prepare_storage(domain, make):
        inside = content(domain)
    assert set(inside) == {"root", "seed", "ignition.json"}
    assert content(domain) == inside


@pytest.mark.parametrize("failure", [RuntimeError(), BlixardError(Code.INTERNAL, "no")])
async def test_a_failing_block_leaves_nothing_new(domain: Domain, failure: Exception):
    with pytest.raises(type(failure)):
        await prepare(domain, failure)
    assert content(domain) is None


async def test_failing_block_keeps_existing_files(domain: Domain):
    await prepare(domain)
    before = content(domain)
    with pytest.raises(RuntimeError):
        await prepare(domain, RuntimeError())
    assert content(domain) == before


async def test_failure_in_an_existing_directory_removes_only_the_new_files(domain: Domain):
    Path(domain.directory).mkdir(parents=True)
    Path(domain.directory, "other").write_text("kept")
    with pytest.raises(RuntimeError):
        await prepare(domain, RuntimeError())
    assert content(domain) == {"other": b"kept"}


async def test_nothing_is_rolled_back_if_the_outcome_is_unknown(domain: Domain):
    with pytest.raises(BlixardError):
        await prepare(domain, BlixardError(Code.UNAVAILABLE, "outcome unknown"))
    assert set(content(domain)) == {"root", "seed", "ignition.json"}


async def test_an_overlay_that_cannot_be_made_leaves_nothing(domain: Domain):
    async def fail(overlay: Overlay) -> bool:
        raise OSError(28, os.strerror(28), overlay.path)

    with pytest.raises(BlixardError) as caught:
        await prepare(domain, make_overlay=fail)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert content(domain) is None


async def test_an_equal_seed_is_not_rewritten_and_another_replaces_it(domain: Domain):
    await prepare(domain)
    seed = Path(domain.seed.path)
    before = seed.stat().st_ino
    await prepare(domain)
    assert seed.stat().st_ino == before
    other = msgspec.structs.replace(domain.seed, user_data="changed")
    await prepare(msgspec.structs.replace(domain, seed=other))
    assert b"changed" in seed.read_bytes()


def test_write_private_replaces_the_file_atomically(tmp_path: Path):
    path = tmp_path / "x"
    path.write_text("old")
    path.chmod(0o644)
    (tmp_path / "x.partial").write_text("left by a crash")
    write_private(path, b"new")
    assert path.read_bytes() == b"new"
    assert path.stat().st_mode & 0o777 == 0o600
    assert [entry.name for entry in tmp_path.iterdir()] == ["x"]


@pytest.mark.parametrize("step", ["fsync", "open"])
def test_write_private_keeps_the_old_content_on_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
):
    path = tmp_path / "x"
    path.write_text("old")

    def fail(*arguments: object) -> None:
        raise OSError(5, "planted")

    monkeypatch.setattr(os, step, fail)
    with pytest.raises(OSError, match="planted"):
        write_private(path, b"new")
    monkeypatch.undo()
    assert path.read_text() == "old"
    assert [entry.name for entry in tmp_path.iterdir()] == ["x"]


def test_directories_are_traversable_whatever_the_umask(tmp_path: Path):
    previous = os.umask(0o077)
    try:
        assert make_directory(tmp_path / "a")
        assert not make_directory(tmp_path / "a")
    finally:
        os.umask(previous)
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o711


def test_remove_directory_removes_a_tree_and_refuses_links_and_files(tmp_path: Path):
    victim, link, file = tmp_path / "victim", tmp_path / "link", tmp_path / "file"
    victim.mkdir()
    (victim / "deep").mkdir()
    link.symlink_to(victim)
    file.write_text("x")
    for wrong in (link, file):
        with pytest.raises(BlixardError) as caught:
            remove_directory(wrong)
        assert caught.value.code is Code.FAILED_PRECONDITION
    assert victim.exists()
    remove_directory(victim)
    assert not victim.exists()
    remove_directory(victim)


def test_direct_io_is_tried_on_every_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    first, second = tmp_path / "1", tmp_path / "2"
    first.write_text("x")
    second.write_text("x")
    original = os.open

    def refusing(path: Path, flags: int) -> int:
        if path == second:
            raise OSError(22, os.strerror(22))
        return original(path, flags)

    monkeypatch.setattr(os, "open", refusing)
    assert not supports_direct_io(first, second)
    with pytest.raises(FileNotFoundError):
        supports_direct_io(tmp_path / "missing")


def test_os_errors_are_translated():
    assert translate_os_error(OSError(28, "full", "/f"), "writing").code is Code.RESOURCE_EXHAUSTED
    denied = translate_os_error(OSError(13, "denied", "/f"), "writing")
    assert (denied.code, denied.message) == (Code.FAILED_PRECONDITION, "writing: denied /f")
