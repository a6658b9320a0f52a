"""Bad images: wrong checksums and lengths, crafted qcow2 files, and forbidden paths."""

from __future__ import annotations

import hashlib
import os
import subprocess
from pathlib import Path
from urllib.parse import quote

import msgspec

from blixard.model import requests as r
from blixard.model.errors import Code
from tests.support.waiting import wait_until
from tests.system.faults.environment import MIB, Environment, daemon_environment, require
from tests.system.faults.shared_environment import shared_daemon

UPLOAD = "/v1/VmImageService/UploadVmImage?request="


def wrong_checksum() -> str:
    """an upload and an import whose content does not match the checksum"""
    with shared_daemon() as env, env.expect_unchanged():
        source = env.root / "imports" / "disk.raw"
        source.write_bytes(os.urandom(MIB))
        actual, wrong = hashlib.sha256(source.read_bytes()).hexdigest(), "0" * 64
        env.expect_error(
            lambda: list(env.client.share_image(str(source), "disk", "1", sha256=wrong)),
            Code.INVALID_ARGUMENT,
            actual,
            field="sha256",
        )
        return env.expect_error(
            lambda: env.client.upload_image(source, "disk", "1", sha256=wrong),
            Code.INVALID_ARGUMENT,
            actual,
            field="sha256",
        )


def wrong_length() -> str:
    """uploads that are shorter and longer than announced"""
    with shared_daemon() as env, env.expect_unchanged():
        for announced, sent in ((2 * MIB, MIB), (MIB, 2 * MIB)):
            status, reply = env.http_request(_target(announced), bytes(sent))
            require(status == 400, f"{announced} announced, {sent} sent: {status} {reply}")
            require(reply["error"]["field"] == "size_bytes", str(reply))
            require(str(announced) in reply["error"]["message"], str(reply))
    return str(reply["error"]["message"])


def hung_up_upload() -> str:
    """clients that disconnect during an upload"""
    with shared_daemon() as env:
        partial = env.daemon.data_dir / "images" / "partial"
        with env.expect_unchanged():
            for framing in ("Content-Length: 99999999", "Transfer-Encoding: chunked"):
                connection = env.connect()
                head = f"POST {_target(0)} HTTP/1.1\r\nHost: x\r\n{framing}\r\n\r\n"
                data = bytes(3 * MIB)
                chunk = f"{len(data):x}\r\n".encode() * ("chunked" in framing)
                connection.sendall(head.encode() + chunk + data)
                wait_until(lambda: any(partial.iterdir()), lambda: "the upload never began")
                connection.close()
                wait_until(lambda: not any(partial.iterdir()), lambda: "the partial file stays")
        require(bool(env.image().sha256), "the next upload fails")
    return "the partial file was removed, and the next upload succeeded"


def _target(size: int) -> str:
    request = r.UploadVmImageRequest(name="disk", version="1", size_bytes=size)
    return UPLOAD + quote(msgspec.json.encode(request))


def import_paths() -> str:
    """imports of symbolic links, '..', FIFOs, devices, directories and forbidden paths"""
    with shared_daemon() as env, env.expect_unchanged():
        imports = env.root / "imports"
        secret = env.root / "secret"
        secret.write_bytes(b"root:x:0:0" * 100)
        (imports / "link").symlink_to(secret)
        (imports / "links").symlink_to(env.root)
        (imports / "loop").symlink_to("loop")
        os.mkfifo(imports / "fifo")
        os.mknod(imports / "zero", 0o666 | 0o020000, os.makedev(1, 5))
        for path, code in (
            (imports / "link", Code.PERMISSION_DENIED),
            (imports / "links" / "secret", Code.PERMISSION_DENIED),
            (imports / "loop", Code.PERMISSION_DENIED),
            (imports / ".." / "secret", Code.PERMISSION_DENIED),
            (secret, Code.PERMISSION_DENIED),
            (Path("/proc/self/root") / secret.relative_to("/"), Code.PERMISSION_DENIED),
            (imports / "fifo", Code.INVALID_ARGUMENT),
            (imports / "zero", Code.INVALID_ARGUMENT),
            (imports, Code.PERMISSION_DENIED),
            (imports / "gone", Code.NOT_FOUND),
            (imports / ("x" * 300), Code.INVALID_ARGUMENT),
            (Path("relative"), Code.INVALID_ARGUMENT),
        ):
            message = _import_refused(env, str(path), code)
            require("root:x" not in message, "the error reveals the file's content")
        return _import_refused(env, str(imports / "link"), Code.PERMISSION_DENIED)


def _import_refused(env: Environment, path: str, code: Code) -> str:
    return env.expect_error(
        lambda: list(env.client.share_image(path, "disk", "1")), code, path[:40], field="path"
    )


def qcow2_bomb() -> str:
    """a small qcow2 file that describes a huge disk"""
    with (
        daemon_environment(settings={"images.max_virtual_size_gb": "64"}) as env,
        env.expect_unchanged(),
    ):
        bomb = _qcow2(env, "bomb.qcow2", "65G")
        message = _qcow2_refused(env, bomb, "69793218560")
        # Set the maximum size, which qemu-img would never write.
        data = bytearray(bomb.read_bytes())
        data[24:32] = b"\x7f" + b"\xff" * 7
        bomb.write_bytes(data)
        _qcow2_refused(env, bomb)
    return message


def qcow2_references() -> str:
    """qcow2 files with a backing file, and with their data in another file"""
    with shared_daemon() as env, env.expect_unchanged():
        base = env.root / "base.raw"
        base.write_bytes(bytes(MIB))
        backed = _qcow2(env, "backed.qcow2", "-b", str(base), "-F", "raw")
        data = _qcow2(env, "data.qcow2", "1M", "-o", f"data_file={env.root}/data.raw")
        _qcow2_refused(env, data, "external data file")
        return _qcow2_refused(env, backed, "backing file")


def qcow2_tables() -> str:
    """a qcow2 file whose tables point past its end"""
    with shared_daemon() as env, env.expect_unchanged():
        broken = _qcow2(env, "broken.qcow2", "1M", "-o", "preallocation=metadata")
        data = bytearray(broken.read_bytes())
        table = int.from_bytes(data[40:48], "big")
        data[table : table + 8] = (1 << 63 | 1 << 40).to_bytes(8, "big")
        broken.write_bytes(data)
        return _qcow2_refused(env, broken, "errors in its tables")


def _qcow2(env: Environment, name: str, *args: str) -> Path:
    path = env.root / "imports" / name
    size = [word for word in args if word[0].isdigit()]
    options = [word for word in args if word not in size]
    command = ["qemu-img", "create", "-q", "-f", "qcow2", *options, str(path), *size]
    subprocess.run(command, check=True)
    return path


def _qcow2_refused(env: Environment, path: Path, *expected_texts: str) -> str:
    env.expect_error(
        lambda: env.client.upload_image(path, "disk", "1"), Code.INVALID_ARGUMENT, *expected_texts
    )
    return env.expect_error(
        lambda: list(env.client.share_image(str(path), "disk", "1")),
        Code.INVALID_ARGUMENT,
        *expected_texts,
        field="path",
    )


FAULTS = (
    wrong_checksum,
    wrong_length,
    hung_up_upload,
    import_paths,
    qcow2_bomb,
    qcow2_references,
    qcow2_tables,
)
