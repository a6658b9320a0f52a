"""Packing directories into archives, and safely unpacking archives from untrusted guests."""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path

import pytest

from blixard.client import directories
from blixard.client.directories import DirectoryCopy
from blixard.model.errors import BlixardError

FILE, DIRECTORY, LINK, HARD = tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE
Member = tuple[str, bytes, str]


def tree(root: Path) -> dict[str, object]:
    found: dict[str, object] = {}
    for path in root.rglob("*"):
        content = path.readlink() if path.is_symlink() else path.is_dir() or path.read_bytes()
        found[str(path.relative_to(root))] = content
    return found


def unpack_members(tmp_path: Path, *members: Member, mode: int = 0o644) -> DirectoryCopy:
    """Unpack an archive of `members` into tmp_path/in/target, which is next to a secret file."""
    archive = tmp_path / "archive"
    with tarfile.open(archive, "w") as tar:
        for name, kind, text in members:
            member = tarfile.TarInfo(name)
            member.type, member.mode = kind, mode
            member.linkname, member.size = ("", len(text)) if kind == FILE else (text, 0)
            tar.addfile(member, io.BytesIO(text.encode()))
    staging = tmp_path / f"place{len(list(tmp_path.iterdir()))}"
    staging.mkdir()
    return directories.unpack(archive, staging, tmp_path / "in" / "target")


@pytest.fixture
def target(tmp_path: Path) -> Path:
    (tmp_path / "in" / "target").mkdir(parents=True)
    (tmp_path / "in" / "secret").write_text("mine")
    return tmp_path / "in" / "target"


def test_directory_round_trips(tmp_path: Path) -> None:
    source = tmp_path / "source"
    (source / "d é" / "empty").mkdir(parents=True)
    (source / "d é" / ("long" * 60)).write_text("long")
    (source / os.fsdecode(b"latin\xe9")).write_text("bytes")
    (source / "run").write_text("#!")
    (source / "run").chmod(0o4755)
    (source / "same").hardlink_to(source / "run")
    (source / "d é" / "up").symlink_to("../run")
    expected = tree(source)
    os.mkfifo(source / "pipe")
    (tmp_path / "own").mkdir()
    packed = directories.pack(source, tmp_path / "own" / "archive")
    assert (packed.files, packed.left_out) == (
        5,
        ("'pipe' is not a regular file, directory or link",),
    )
    target = tmp_path / "target"
    copy = directories.unpack(tmp_path / "own" / "archive", directories.workplace(target), target)
    assert (copy.files, copy.size_bytes, copy.left_out) == (5, packed.size_bytes, ())
    assert tree(target) == expected
    assert (target / "run").stat().st_mode & 0o7700 == 0o700


@pytest.mark.parametrize(
    "members",
    [
        [("../secret", FILE, "theirs")],
        [("a/../../secret", FILE, "theirs")],
        [("SECRET", FILE, "theirs")],
        [("up", LINK, "."), ("up/x", FILE, "theirs")],
        [("up/x", FILE, "theirs"), ("up", LINK, ".")],
        [("a", FILE, "1"), ("a", FILE, "2")],
        [("h", HARD, "../secret")],
        [(".", FILE, "x")],
        [("a/" * 200 + "x", FILE, "")],
    ],
)
def test_unsafe_member_names_abort_the_copy(
    tmp_path: Path, target: Path, members: list[Member]
) -> None:
    secret = str(target.parent / "secret")
    named = [(name.replace("SECRET", secret), kind, text) for name, kind, text in members]
    with pytest.raises(BlixardError, match="nothing was copied"):
        unpack_members(tmp_path, ("fine", FILE, "x"), *named)
    assert tree(target.parent) == {"target": True, "secret": b"mine"}


def test_escaping_links_and_devices_are_skipped(tmp_path: Path, target: Path) -> None:
    copy = unpack_members(
        tmp_path,
        ("out", LINK, ".."),
        ("out/secret", FILE, "theirs"),
        ("absolute\x1b[2J", LINK, str(target.parent)),
        ("here", LINK, "."),
        ("through", LINK, "here/.."),
        ("hard", HARD, "here"),
        ("null", tarfile.CHRTYPE, ""),
        mode=0o6777,
    )
    assert tree(target) == {"out": True, "out/secret": b"theirs", "here": Path()}
    assert (target.parent / "secret").read_text() == "mine"
    assert not (target / "out" / "secret").stat().st_mode & 0o7000
    assert len(copy.left_out) == 5
    assert all(message.isprintable() for message in copy.left_out)


def test_a_merge_replaces_files_and_follows_no_link(tmp_path: Path, target: Path) -> None:
    (target / "kept").write_text("kept")
    (target / "file").symlink_to("../secret")
    (target / "way").symlink_to("..")
    with pytest.raises(BlixardError, match="way' is a directory on one side"):
        unpack_members(tmp_path, ("file", FILE, "new"), ("way/secret", FILE, "theirs"))
    assert (target / "file").is_symlink()
    unpack_members(tmp_path, ("file", FILE, "new"))
    assert [(target / name).read_text() for name in ("kept", "file")] == ["kept", "new"]
    assert (target.parent / "secret").read_text() == "mine"


@pytest.mark.parametrize("length", [0, 100, 700])
def test_truncated_archive_changes_nothing(tmp_path: Path, target: Path, length: int) -> None:
    unpack_members(tmp_path, ("file", FILE, "x" * 1000))
    os.truncate(tmp_path / "archive", length)
    with pytest.raises(BlixardError, match="is not a readable archive"):
        directories.unpack(tmp_path / "archive", directories.workplace(tmp_path), target)
    assert tree(target) == {"file": b"x" * 1000}
