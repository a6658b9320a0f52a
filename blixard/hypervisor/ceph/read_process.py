"""A program that reads many objects at once, and prints how many reads have timed out.

Usage: ``read_process.py CEPH_OPTION... COUNT NAMESPACE POOL...``. The objects need not exist.

None of Ceph's programs reads several objects concurrently. The system's Python runs this file,
because ceph-common installs the module `rados` for that interpreter.
"""

from __future__ import annotations

import errno
import importlib
import sys


def main(arguments: list[str]) -> None:
    """Read COUNT objects in each pool."""
    pairs = (text[2:].split("=", 1) for text in arguments if text.startswith("--"))
    options = {name.replace("-", "_"): value for name, value in pairs}
    count, namespace, *pools = arguments[len(options) :]
    user, file = options.pop("id"), options.pop("conf")
    with importlib.import_module("rados").Rados(user, conffile=file, conf=options) as cluster:
        reads = []
        for pool in pools:
            context = cluster.open_ioctx(pool)
            context.set_namespace(namespace)
            reads += [
                context.aio_stat(f"blixard-probe-{index}", lambda *result: None)
                for index in range(int(count))
            ]
        for read in reads:
            read.wait_for_complete_and_cb()
        sys.stdout.write(str(sum(read.get_return_value() == -errno.ETIMEDOUT for read in reads)))


if __name__ == "__main__":
    main(sys.argv[1:])
