"""Runs the unpacker: `python -m blixard.images.unpacker JOB`. JOB and the output are JSON.

The process starts as the daemon's user, because other users may be unable to read this code. The
process switches to the sandbox user before reading any of the source file.
"""

from __future__ import annotations

import encodings.cp437  # for names in zip archives; imports may fail after `switch_user`
import encodings.utf_8_sig
import encodings.utf_16  # noqa: F401
import json
import os
import sys

from blixard.dataplane.sidecar.confinement import confine, switch_user
from blixard.fileio.priority import lower_priority
from blixard.images.formats.containers import SourceFormat
from blixard.images.unpacker import xz
from blixard.images.unpacker.repacking import write_tar
from blixard.images.unpacker.searching import DiskSearch
from blixard.model.errors import BlixardError


def main() -> None:
    """Drop privileges, run the job, and write the result to standard output."""
    job = json.loads(sys.argv[1])
    if job["identity"] is not None:
        switch_user(*job["identity"])
    confine(program=xz.PROGRAM)
    search = DiskSearch(job["target"], limit=job["limit"], declared_raw=job["declared_raw"])
    result: dict[str, object]
    try:
        with os.fdopen(job["source"], "rb") as source:
            source.seek(0)
            if job.get("as_tar"):
                write_tar(source, SourceFormat(job["form"]), job["target"], job["limit"])
                result = {"layers": [job["form"]]}
            else:
                disk = search.extract(source, SourceFormat(job["form"]))
                result = {"layers": disk.layers, "place": disk.extent}
    except BlixardError as error:
        result = {"refusal": error.message}
    except OSError as error:
        result = {"errno": error.errno or 0}
    os.write(1, json.dumps(result).encode())
    os._exit(0)


if __name__ == "__main__":
    lower_priority()
    main()
