"""Packs a local directory into a tar archive, and unpacks a guest's archive. Blocking I/O.

An archive is untrusted, because the guest may be hostile. The archive is unpacked into a new
directory. Symbolic links are created only after all files are written, so that no write can follow
a link out of that directory. The result is then merged into the target without following links.
This module extracts the files itself and uses tarfile only for reading, because tarfile's safe
extraction filters need Python 3.11.4.
"""

from __future__ import annotations

import os
import secrets
import shutil
import stat
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid

DEPTH_MAX = 100
"""Maximum directory depth of a path from a guest."""

_MODE_MASK = 0o777  # never copy the set-user-ID, set-group-ID or sticky bit
_SPECIAL_FILE = "is not a regular file, directory or link"
_Parts = tuple[str, ...]


class DirectoryCopy(Value, frozen=True):
    """The result of a directory copy: the number of files and links, and their total size.

    `left_out` explains each skipped entry, in text that is safe to print. `verified` means that the
    archive's hash was also computed in the guest, and matched.
    """

    files: int
    size_bytes: int
    left_out: tuple[str, ...]
    verified: bool = False


def pack(directory: Path, archive: Path) -> DirectoryCopy:
    """Write `directory` to the tar file `archive`.

    :raises BlixardError: INVALID_ARGUMENT for field ``path``.
    """
    if not directory.is_dir():
        raise invalid("path", f"{directory} is not a directory")
    files, size, left_out = 0, 0, []
    try:
        with tarfile.open(archive, "w", format=tarfile.GNU_FORMAT) as tar:
            for path, name in _walk(directory.resolve(), ".", archive.parent.resolve()):
                member = tar.gettarinfo(path, name)
                if member is None or member.isdev():  # type: ignore[redundant-expr]
                    left_out.append(f"{_quote(name[2:])} {_SPECIAL_FILE}")
                    continue
                member.mode &= _MODE_MASK
                member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
                if member.isreg():
                    with path.open("rb") as file:
                        tar.addfile(member, file)
                else:
                    tar.addfile(member)
                files, size = files + (not member.isdir()), size + member.size
    except OSError as error:
        what = error.filename or directory
        raise invalid("path", f"cannot pack {what}: {error.strerror or error}") from error
    return DirectoryCopy(files=files, size_bytes=size, left_out=tuple(left_out))


def _walk(path: Path, name: str, exclude: Path) -> Iterator[tuple[Path, str]]:
    yield path, name
    if stat.S_ISDIR(path.lstat().st_mode):
        for inner in sorted(path.iterdir()):
            if inner != exclude:
                yield from _walk(inner, f"{name}/{inner.name}", exclude)


def workplace(target: Path) -> Path:
    """Create a private working directory for `unpack`, on the file system of `target`.

    :raises BlixardError: INVALID_ARGUMENT for field ``path``.
    """
    inside = target.is_dir()
    place = (target if inside else target.parent) / f".blixard-{secrets.token_hex(8)}"
    try:
        place.mkdir(0o700)
    except OSError as error:
        raise invalid("path", f"cannot write {target}: {error.strerror}") from error
    return place


def unpack(archive: Path, place: Path, target: Path) -> DirectoryCopy:
    """Merge the archive into `target`, replacing files of the same name and keeping the others.

    :param place: a directory from `workplace`, which the caller removes.
    :raises BlixardError: FAILED_PRECONDITION, with nothing changed, if the archive is malformed, or
        if a directory would replace a non-directory or the reverse. INVALID_ARGUMENT for field
        ``path`` if `target` cannot be written.
    """
    staging_dir = place / "new"
    if os.path.lexists(target) and not target.is_dir():
        raise invalid("path", f"{target} is not a directory")
    try:
        with tarfile.open(archive, "r:") as tar:
            contents = _Unpacker(tar, staging_dir).run()
        moves = (
            list(_merge_renames(staging_dir, target))
            if target.is_dir()
            else [(staging_dir, target)]
        )
        for source, destination in moves:
            source.replace(destination)
    except (tarfile.TarError, ValueError, OverflowError, RecursionError) as error:
        raise _unsafe_archive_error(f"is not a readable archive ({_quote(str(error))})") from error
    except OSError as error:
        what = _quote(str(error.filename or target).replace(str(staging_dir), str(target)))
        raise invalid("path", f"cannot write {what}: {error.strerror}") from error
    return contents


class _Unpacker:
    """Unpacks one archive into a directory that does not exist yet."""

    def __init__(self, tar: tarfile.TarFile, root: Path) -> None:
        self._tar, self._root = tar, root
        self._directories: set[_Parts] = set()
        self._files: set[_Parts] = set()
        self._links: dict[_Parts, str] = {}
        self._skipped: list[str] = []
        self._size = 0

    def run(self) -> DirectoryCopy:
        for member in self._tar:
            self._extract_member(member, _split_path(member.name))
        self._make_directory((), 0o777)
        for parts, target in self._links.items():
            self._root.joinpath(*parts).symlink_to(target)
        files = len(self._files) + len(self._links)
        return DirectoryCopy(files=files, size_bytes=self._size, left_out=tuple(self._skipped))

    def _extract_member(self, member: tarfile.TarInfo, parts: _Parts) -> None:
        mode, path = member.mode & _MODE_MASK, self._root.joinpath(*parts)
        shown = _quote("/".join(parts))
        if member.isdir():
            self._make_directory(parts, mode)
            return
        if not parts or parts in self._files or parts in self._links or parts in self._directories:
            raise _unsafe_archive_error(f"contains {shown} twice")
        self._make_directory(parts[:-1], 0o777)
        # Reject sparse members, because a small sparse member could expand to any size. A genuine
        # archive has none, because the guest's tar is not asked to create them.
        if member.issparse():
            raise _unsafe_archive_error(f"contains {shown} as a sparse file")
        if member.isreg():
            self._write_file(member, path, mode)
            self._files.add(parts)
        elif member.islnk() and (other := _split_path(member.linkname)) in self._files:
            path.hardlink_to(self._root.joinpath(*other))
            self._files.add(parts)
        elif member.issym() and _stays_inside(parts, member.linkname):
            self._links[parts] = member.linkname
        elif member.issym() or member.islnk():
            link_target = _quote(member.linkname)
            self._skipped.append(
                f"{shown} is a link to {link_target}, which may be outside the directory"
            )
        else:
            self._skipped.append(f"{shown} {_SPECIAL_FILE}")

    def _make_directory(self, parts: _Parts, mode: int) -> None:
        if parts in self._directories:
            return
        if parts in self._files or parts in self._links:
            raise _unsafe_archive_error(
                f"contains files below {_quote('/'.join(parts))}, which is not a directory"
            )
        if parts:
            self._make_directory(parts[:-1], 0o777)
        self._root.joinpath(*parts).mkdir(mode | stat.S_IRWXU)
        self._directories.add(parts)

    def _write_file(self, member: tarfile.TarInfo, path: Path, mode: int) -> None:
        source = self._tar.extractfile(member)
        assert source is not None, "a regular file has content"
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
        with os.fdopen(fd, "wb") as file:
            shutil.copyfileobj(source, file)
            file.flush()
            os.fsync(fd)  # make the file durable before it replaces another
        with suppress(OverflowError, ValueError):
            os.utime(path, (member.mtime, member.mtime))
        self._size += member.size


def _split_path(name: str) -> _Parts:
    parts = tuple(part for part in name.split("/") if part not in {"", "."})
    if name.startswith("/") or ".." in parts:
        raise _unsafe_archive_error(
            f"contains the path {_quote(name)}, which leads outside the directory"
        )
    if len(parts) > DEPTH_MAX:
        raise _unsafe_archive_error(
            f"contains a path that is more than {DEPTH_MAX} directories deep"
        )
    return parts


def _stays_inside(link: _Parts, target: str) -> bool:
    """Return whether a symbolic link stays inside the directory, even through other links.

    ``..`` is allowed only at the start of the link's target. In ``name/..``, the name may itself be
    a link, so the path could lead anywhere.
    """
    parts = [part for part in target.split("/") if part not in {"", "."}]
    descending = list(dropwhile("..".__eq__, parts))
    relative = bool(target) and not target.startswith("/")
    return relative and ".." not in descending and len(parts) - len(descending) < len(link)


def _merge_renames(new: Path, target: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the renames that merge one directory into another."""
    for source in sorted(new.iterdir()):
        dest = target / source.name
        if not os.path.lexists(dest):
            yield source, dest
            continue
        directories = [stat.S_ISDIR(path.lstat().st_mode) for path in (source, dest)]
        if all(directories):
            yield from _merge_renames(source, dest)
        elif any(directories):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{_quote(str(dest))} is a directory on one side, and a file or a link on the "
                "other: nothing was copied",
                field="path",
            )
        else:
            yield source, dest


def _quote(name: str) -> str:
    """Format a name from a guest, escaping terminal control characters."""
    return repr(name[:300])


def _unsafe_archive_error(problem: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION, f"the data from the guest {problem}: nothing was copied"
    )
