"""Real S3 servers on loopback, started by scripts/s3-server, and buckets on them."""

from __future__ import annotations

import json
import os
import random
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from blixard.backups.store_io.s3.bucket_file import BucketFile
from blixard.backups.store_io.s3.client import connect
from tests.support.programs.daemon import ROOT
from tests.support.storage.ceph import Ceph, ceph_cluster
from tests.support.waiting import wait_until

SERVERS = ("radosgw", "seaweedfs")
ACCESS_KEY, SECRET_KEY = "GK0123456789abcdef01234567", "0123456789abcdef" * 4
PREFIX = "site-a/"
_START_SECONDS = 1200  # the first start on a machine also installs the server
_READY_LINES = {"minio": "API: ", "garage": "garage is ready"}
_SEAWEEDFS_OFFSETS = (0, 1, 2, 3, 10000, 10001, 10002, 10003)


class Bucket:
    """A new bucket. `s3` is a client with the same credentials as the cluster."""

    def __init__(self, endpoint: str, *, locked: bool = False) -> None:
        self.endpoint, self.name = endpoint, f"test-{os.urandom(6).hex()}"
        self.port = urlsplit(endpoint).port or 0
        self.s3 = connect(BucketFile(endpoint, self.name, ACCESS_KEY, SECRET_KEY))
        if locked:
            self.s3.create_bucket(Bucket=self.name, ObjectLockEnabledForBucket=True)
        else:
            self.s3.create_bucket(Bucket=self.name)

    def write_file(self, path: Path, **changes: str) -> Path:
        """Write the bucket file, and return its path."""
        fields = {"endpoint": self.endpoint, "bucket": self.name, "prefix": PREFIX}
        fields |= {"access_key_id": ACCESS_KEY, "secret_access_key": SECRET_KEY, **changes}
        path.touch(mode=0o600)
        path.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in fields.items()))
        return path

    def object_keys(self, directory: str = "") -> list[str]:
        """Return the full keys of the current objects in a directory of the store."""
        paginator = self.s3.get_paginator("list_objects_v2")
        pages = paginator.paginate(Bucket=self.name, Prefix=PREFIX + directory)
        return [entry["Key"] for page in pages for entry in page.get("Contents", ())]

    def lockable_keys(self) -> list[str]:
        """Return the keys of the objects that an off-site copy with object lock must lock."""
        unlocked = tuple(f"{PREFIX}{directory}/" for directory in ("work", "hints", "moves"))
        return [key for key in self.object_keys() if not key.startswith(unlocked)]

    def read(self, key: str) -> bytes:
        return self.s3.get_object(Bucket=self.name, Key=key)["Body"].read()

    def write(self, key: str, data: bytes) -> None:
        self.s3.put_object(Bucket=self.name, Key=key, Body=data)

    def locked_until(self, key: str) -> float:
        reply = self.s3.get_object_retention(Bucket=self.name, Key=key)
        return reply["Retention"]["RetainUntilDate"].timestamp()

    def destroy_as_far_as_possible(self) -> int:
        """Delete every version, then overwrite or delete every object by name.

        Return the number of versions that the server has refused to delete.
        """
        keys, refused = self.object_keys(), 0
        for page in self.s3.get_paginator("list_object_versions").paginate(Bucket=self.name):
            for entry in page.get("Versions", ()):
                try:
                    self.s3.delete_object(
                        Bucket=self.name, Key=entry["Key"], VersionId=entry["VersionId"]
                    )
                except self.s3.exceptions.ClientError:
                    refused += 1
        for number, key in enumerate(keys):
            if number % 3 != 1:
                self.write(key, b"overwritten")
            if number % 3 != 0:
                self.s3.delete_object(Bucket=self.name, Key=key)
        return refused


@contextmanager
def s3_server(kind: str, ceph: Ceph | None = None, address: str = "127.0.0.1") -> Iterator[str]:
    """Run one of `SERVERS`, "minio" or "garage", and yield its endpoint.

    :param ceph: a running cluster for radosgw, which then listens on the monitor's address.
    :param address: an address of this machine for SeaweedFS.
    """
    address = address if ceph is None else ceph.monitor.rpartition(":")[0]
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(TemporaryDirectory()))
        if kind == "radosgw" and ceph is None:
            ceph = stack.enter_context(ceph_cluster())
        directory = scratch if ceph is None else ceph.directory
        port, log = _free_ports(), scratch / "server.log"
        server = subprocess.Popen(
            [ROOT / "scripts" / "s3-server", kind, directory, str(port)],
            env=os.environ | {"S3_ADDRESS": address},
            stdin=subprocess.DEVNULL,
            stdout=stack.enter_context(log.open("wb")),
            stderr=subprocess.STDOUT,
        )
        stack.callback(_remove_sockets, port)
        stack.callback(server.wait)
        stack.callback(server.kill)

        def is_listening() -> bool:
            assert server.poll() is None, log.read_text()
            if kind in _READY_LINES and _READY_LINES[kind] not in log.read_text():
                return False
            with socket.socket() as probe:
                return not probe.connect_ex((address, port))

        wait_until(is_listening, log.read_text, _START_SECONDS)
        yield f"http://{address}:{port}"


def _free_ports() -> int:
    """Return a port at which all ports of SeaweedFS are free. All are below the ephemeral ports."""
    while True:
        port = random.SystemRandom().randrange(12000, 22000)
        with suppress(OSError), ExitStack() as stack:
            for offset in _SEAWEEDFS_OFFSETS:
                stack.enter_context(socket.create_server(("127.0.0.1", port + offset)))
            return port


def _remove_sockets(port: int) -> None:
    """Remove the Unix sockets that SeaweedFS creates in /tmp, whatever TMPDIR says."""
    for offset in _SEAWEEDFS_OFFSETS:
        for path in Path("/tmp").glob(f"seaweedfs-*-{port + offset}.sock"):
            path.unlink()
