from __future__ import annotations

import errno
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path, PurePosixPath

import pytest

from blixard.images.importing import source
from blixard.images.importing.source import open_beneath
from blixard.model.errors import BlixardError, Code

Resolver = Callable[[int, PurePosixPath], int]


def _openat2_works() -> bool:
    root = os.open("/", os.O_PATH)
    try:
        os.close(source.open_path_with_openat2(root, PurePosixPath("proc")))
    except OSError as error:
        return error.errno not in (errno.ENOSYS, errno.EPERM)
    finally:
        os.close(root)
    return True


@pytest.fixture(params=["openat2", "walk"])
def resolver(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Runs a test with each way of resolving a path."""
    name: str = request.param
    if name == "openat2":
        if not _openat2_works():
            pytest.skip("this kernel has no openat2")

        def no_walk(root_fd: int, relative: PurePosixPath) -> int:
            raise AssertionError("openat2 works, yet the path is walked")

        monkeypatch.setattr(source, "open_path_by_walking", no_walk)
    else:

        def no_such_call(root_fd: int, relative: PurePosixPath) -> int:
            raise OSError(errno.ENOSYS, "no openat2")

        monkeypatch.setattr(source, "open_path_with_openat2", no_such_call)
    return name


@pytest.fixture
def root(tmp_path: Path) -> Path:
    root = tmp_path / "allowed"
    (root / "sub" / "deep").mkdir(parents=True)
    (root / "disk.raw").write_bytes(b"disk")
    (root / "sub" / "deep" / "disk.raw").write_bytes(b"deep")
    (tmp_path / "secret").mkdir()
    (tmp_path / "secret" / "key").write_bytes(b"secret")
    return root


def read(roots: list[Path], path: Path | str) -> bytes:
    fd = open_beneath(roots, str(path))
    try:
        assert not os.get_inheritable(fd)
        return os.read(fd, 100)
    finally:
        os.close(fd)


def refusal(roots: list[Path], path: Path | str) -> BlixardError:
    before = set(os.listdir("/proc/self/fd"))
    with pytest.raises(BlixardError) as caught:
        open_beneath(roots, str(path))
    assert set(os.listdir("/proc/self/fd")) == before, "a descriptor leaked"
    assert caught.value.field == "source"
    return caught.value


@pytest.mark.usefixtures("resolver")
class TestOpenBeneath:
    def test_a_file_beneath_a_root_is_read(self, root: Path, tmp_path: Path) -> None:
        roots = [tmp_path / "elsewhere", root]
        assert read(roots, root / "disk.raw") == b"disk"
        assert read(roots, f"{root}//sub/./deep/disk.raw") == b"deep"

    def test_a_root_may_be_reached_through_a_link(self, root: Path, tmp_path: Path) -> None:
        (tmp_path / "link").symlink_to(root)
        assert read([tmp_path / "link"], tmp_path / "link" / "disk.raw") == b"disk"

    def test_no_descriptor_leaks(self, root: Path) -> None:
        before = set(os.listdir("/proc/self/fd"))
        read([root], root / "sub" / "deep" / "disk.raw")
        assert set(os.listdir("/proc/self/fd")) == before

    @pytest.mark.parametrize(
        "path",
        ["{tmp}/secret/key", "{root}/../secret/key", "{root}/sub/../disk.raw", "{root}", "/",
         "{root}-other/disk.raw"],
    )  # fmt: skip
    def test_path_outside_the_roots_is_refused(self, root: Path, tmp_path: Path, path: str) -> None:
        error = refusal([root], path.format(root=root, tmp=tmp_path))
        assert error.code is Code.PERMISSION_DENIED
        assert str(root) in error.message

    def test_without_roots_nothing_is_allowed(self, root: Path) -> None:
        error = refusal([], root / "disk.raw")
        assert error.code is Code.PERMISSION_DENIED
        assert "none are configured" in error.message

    @pytest.mark.parametrize(
        ("link", "target", "path"),
        [
            ("key", "../secret/key", "key"),
            ("key", "{tmp}/secret/key", "key"),
            ("dir", "../secret", "dir/key"),
            ("sub/up", "..", "sub/up/disk.raw"),
            ("same", "disk.raw", "same"),
            ("magic", "/proc/self/root", "magic{tmp}/secret/key"),
            ("dangling", "nowhere", "dangling"),
            ("loop", "loop", "loop"),
        ],
    )
    def test_links_are_not_followed(
        self, root: Path, tmp_path: Path, link: str, target: str, path: str
    ) -> None:
        (root / link).symlink_to(target.format(tmp=tmp_path))
        error = refusal([root], root / path.format(tmp=tmp_path))
        assert error.code is Code.PERMISSION_DENIED
        assert "links are not followed" in error.message

    @pytest.mark.parametrize("path", ["nowhere", "nowhere/disk.raw", "disk.raw/inside"])
    def test_missing_path_is_not_found(self, root: Path, path: str) -> None:
        assert refusal([root], root / path).code is Code.NOT_FOUND
        assert refusal([root / "gone"], root / "gone" / path).code is Code.NOT_FOUND

    def test_only_regular_files_are_opened(self, root: Path) -> None:
        os.mkfifo(root / "fifo")
        server = socket.socket(socket.AF_UNIX)
        server.bind(str(root / "socket"))
        server.close()
        for name in ("fifo", "socket", "sub"):
            error = refusal([root], root / name)
            assert error.code is Code.INVALID_ARGUMENT
            assert "not a regular file" in error.message
        device = refusal([Path("/dev")], "/dev/zero")
        assert "not a regular file" in device.message

    @pytest.mark.parametrize("path", ["disk.raw", "", "/srv/\0/disk"])
    def test_relative_or_invalid_path_is_refused(self, root: Path, path: str) -> None:
        error = refusal([root], path)
        assert error.code is Code.INVALID_ARGUMENT
        assert "not an absolute path" in error.message

    def test_overlong_name_is_refused(self, root: Path) -> None:
        assert refusal([root], root / ("x" * 300)).code is Code.INVALID_ARGUMENT


def test_unreadable_file_is_permission_denied(tmp_path: Path) -> None:
    """Runs as another user in a subprocess, because root can read every file."""
    if os.geteuid() != 0:
        pytest.skip("needs root to change to another uid")
    tmp_path.chmod(0o755)
    (tmp_path / "disk.raw").write_bytes(b"disk")
    (tmp_path / "disk.raw").chmod(0o600)
    script = (
        "import os, sys; from pathlib import Path\n"
        "from blixard.images.importing.source import open_beneath\n"
        "from blixard.model.errors import BlixardError\n"
        "root = os.open(sys.argv[1], os.O_PATH); os.fchdir(root); os.setuid(65534)\n"
        "try: open_beneath([Path(f'/proc/self/fd/{root}')], f'/proc/self/fd/{root}/disk.raw')\n"
        "except BlixardError as error: print(error.code.value, error.message)\n"
    )
    outcome = subprocess.run(
        [sys.executable, "-c", script, str(tmp_path)], check=True, capture_output=True, text=True
    )
    assert outcome.stdout.startswith("permission_denied")
    assert "the daemon has no permission to read it" in outcome.stdout
