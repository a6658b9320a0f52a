"""The guest scripts under dash and bash. The contract tests run them under BusyBox."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.qga import scripts

SHELLS = [shell for shell in ("dash", "bash") if shutil.which(shell)]


@pytest.fixture(params=SHELLS)
def shell(request: pytest.FixtureRequest) -> str:
    chosen: str = request.param
    return chosen


def run(shell: str, script: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    argv = [shell, "-c", script, "blixard", *map(str, arguments)]
    return subprocess.run(argv, capture_output=True, text=True, timeout=30, check=False)


def test_a_command_gets_its_arguments_and_its_streams(shell: str, tmp_path: Path) -> None:
    workdir = tmp_path / "run"
    assert run(shell, scripts.CREATE_STDIO_FILES, workdir).returncode == 0
    assert stat.S_IMODE(workdir.stat().st_mode) == 0o700
    (workdir / "in").write_text("input")
    program = 'printf "[%s]" "$@"; cat; echo oops >&2; exit 5'
    result = run(shell, scripts.RUN, workdir, "sh", "-c", program, "x", "a b", "$HOME", "")
    assert (result.returncode, result.stdout, result.stderr) == (5, "", "")
    assert (workdir / "out").read_text() == "[a b][$HOME][]input"
    assert (workdir / "err").read_text() == "oops\n"


def test_command_leads_its_own_process_group(shell: str, tmp_path: Path) -> None:
    workdir = tmp_path / "run"
    run(shell, scripts.CREATE_STDIO_FILES, workdir)
    run(shell, scripts.RUN, workdir, "sh", "-c", "echo $$; ps -o pgid= -p $$")
    pid, group = (workdir / "out").read_text().split()
    assert pid == group


def test_missing_program_is_distinguished_from_a_failing_one(shell: str, tmp_path: Path) -> None:
    workdir = tmp_path / "run"
    run(shell, scripts.CREATE_STDIO_FILES, workdir)
    result = run(shell, scripts.RUN, workdir, "no-such-program")
    assert (result.returncode, result.stdout) == (127, "missing\n")


def test_working_directory_must_not_exist_yet(shell: str, tmp_path: Path) -> None:
    (tmp_path / "run").symlink_to(tmp_path)
    assert run(shell, scripts.CREATE_STDIO_FILES, tmp_path / "run").returncode != 0


def test_symlink_at_the_temporary_path_is_not_followed(shell: str, tmp_path: Path) -> None:
    victim, temporary = tmp_path / "victim", tmp_path / "temporary"
    victim.write_text("mine")
    temporary.symlink_to(victim)
    result = run(shell, scripts.PREPARE_WRITE, tmp_path / "file", tmp_path, temporary)
    assert result.returncode != 0
    assert victim.read_text() == "mine"


def test_file_is_verified_and_replaced_atomically_with_its_mode(shell: str, tmp_path: Path) -> None:
    temporary, file = tmp_path / "temporary", tmp_path / "a file"
    file.write_text("old")
    assert run(shell, scripts.PREPARE_WRITE, file, tmp_path, temporary).returncode == 0
    assert stat.S_IMODE(temporary.stat().st_mode) == 0o600
    temporary.write_bytes(b"new")
    digest = hashlib.sha256(b"new").hexdigest()
    wrong = run(shell, scripts.FINISH_WRITE, temporary, file, "4750", "0" * 64)
    assert (wrong.returncode, wrong.stdout) == (1, "mismatch\n")
    assert file.read_text() == "old"
    result = run(shell, scripts.FINISH_WRITE, temporary, file, "4750", digest)
    assert (result.returncode, result.stdout) == (0, "verified\n")
    assert (file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) == (b"new", 0o4750)
    assert not temporary.exists()


@pytest.mark.parametrize(
    ("name", "expected"),
    [("directory", "directory"), ("pipe", "special"), ("nothing", "missing")],
)
def test_stat_refuses_anything_but_a_regular_file(
    shell: str, tmp_path: Path, name: str, expected: str
) -> None:
    (tmp_path / "directory").mkdir()
    os.mkfifo(tmp_path / "pipe")
    result = run(shell, scripts.STAT, tmp_path / name)
    assert (result.returncode, result.stdout) == (1, f"{expected}\n")


def test_file_is_statted_and_its_prefix_hashed(shell: str, tmp_path: Path) -> None:
    file = tmp_path / "a file"
    file.write_bytes(b"abcdef")
    file.chmod(0o641)
    (tmp_path / "link").symlink_to(file)
    assert run(shell, scripts.STAT, tmp_path / "link").stdout == "6 641\n"
    result = run(shell, scripts.HASH, file, 3)
    assert result.stdout.split()[0] == hashlib.sha256(b"abc").hexdigest()


def test_cleanup_kills_the_process_group_and_removes_its_files(shell: str, tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    argv = [shutil.which("setsid") or "", "sh", "-c", "sleep 60 & echo on; wait"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == b"on\n"
        assert run(shell, scripts.CLEAN_UP, running.pid, tmp_path / "run").returncode == 0
        assert running.stdout.read() == b"", "the child, which shared the pipe, was killed too"
    assert running.returncode == -9
    assert not (tmp_path / "run").exists()


def test_existing_directories_keep_their_permissions(shell: str, tmp_path: Path) -> None:
    source, target, workdir = tmp_path / "source", tmp_path / "tar get", tmp_path / "place"
    for directory in (source / "sub", target / "sub", tmp_path / "elsewhere", workdir):
        directory.mkdir(parents=True)
    (source / "sub" / "..odd\n*").write_text("new")
    (source / "link").symlink_to("sub")
    (target / "link").symlink_to("../elsewhere")
    (target / "sub").chmod(0o710)
    assert run(shell, scripts.PACK, workdir, source).returncode == 0
    assert run(shell, scripts.UNPACK, workdir, target).returncode == 0
    assert (target / "link" / "..odd\n*").read_text() == "new"
    assert stat.S_IMODE((target / "sub").stat().st_mode) == 0o710
    assert not list((tmp_path / "elsewhere").iterdir())
