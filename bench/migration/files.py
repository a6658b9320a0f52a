"""The case ``files`` of bench.migration.live: a Linux guest with real data, at 1 Gbit/s.

The guest fills its memory with programs and libraries, and deletes half of them. Both sides have
the same devices, so both profit if the guest reports its free pages.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.migration import comparison
from bench.migration.hosts import Hosts
from bench.migration.migrators import BlixardGuest, VirshGuest, run_rounds
from bench.report import Progress, Target
from tests.system.lab.moves import files_guest

RATIO_MAX = 0.5
FILES_MIB = 800
IMAGE = "bench-files:1"
# The guest's kernel reports free pages in batches, a few seconds after they are freed. The dots
# that follow are 20 ms apart, because a shell in an emulated guest is slow.
_USER_DATA = f"""{files_guest.BOOT_SCRIPT}
sleep 30
while :; do echo -n .; read -t 0.02 _; done
"""


def measure(
    hosts: Hosts, memory_mib: int, rounds: int, progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    """Return the figures and the target."""
    progress(f"starting two guests with {FILES_MIB} MiB of files")
    with TemporaryDirectory() as directory:
        image = Path(directory) / "image.raw"
        files_guest.write_image(image, FILES_MIB)
        hosts.client.upload_image(image, *IMAGE.split(":"))
    peers = comparison.all_peers(hosts)
    with ExitStack() as made:
        vm = BlixardGuest(hosts, "bench-files", memory_mib, image=IMAGE, user_data=_USER_DATA)
        made.callback(vm.close)
        twin = VirshGuest(hosts, vm)
        made.callback(twin.close)
        vm.move()  # transfers the image while the link is still fast
        with hosts.limited_link():
            costs = run_rounds("files", comparison.sides(vm, twin, peers), rounds, progress)
    target = comparison.target("files", costs, "duration", RATIO_MAX, peers)
    return comparison.results("files", costs, peers), [target]
