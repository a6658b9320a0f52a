"""A guest that stores the numbers that it receives, in memory and on its disk."""

from __future__ import annotations

import subprocess

from blixard.client.blocking import Client
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import ROOT
from tests.system.lab.road.bridge import NETWORK

PORT = 7000
MEMORY_MIB = 128
DISK_MIB = 256
SECTOR = 512
FIRST_SECTOR = (64 << 20) // SECTOR  # after the image's data
IMAGE = "road"
NAME = "road1"
_SECTORS_PER_READ = 128
_FILE = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"

_SERVER = """#!/bin/sh
killall udhcpc
ip address flush dev eth0
ip address add {address}/24 dev eth0
cat >/bin/keep <<'END'
#!/bin/sh
while read -r number; do
    echo "$number" >>/run/kept
    printf '%-{sector}s' "$number" |
        dd of=/dev/vda bs={sector} seek=$(({first} + number)) conv=notrunc,fsync 2>/dev/null
    echo "$number"
done
END
chmod +x /bin/keep
nc -l -p {port} -e /bin/keep &
"""
BUSY = """
(number=0
while sleep 0.2; do
    number=$((number + 1))
    printf '%04x\\n' $number | tr 0-9a-f A-P
    head -c 1000000 /dev/urandom >/run/churn
done) >/dev/console 2>&1 &
"""
"""Additional user-data that keeps dirtying memory, and counts on the console like the guest of
tests.system.lab.moves.
"""


def make_guest(
    client: Client, address: str, name: str = NAME, *, extra_user_data: str = ""
) -> None:
    """Start a VM on the bridge with a static address, and wait for its guest agent."""
    if not any(image.name == IMAGE for image in client.images()):
        subprocess.run([ROOT / "scripts/guest-image", _FILE], check=True, capture_output=True)
        client.upload_image(_FILE, IMAGE, "1")
    server = _SERVER.format(address=address, port=PORT, sector=SECTOR, first=FIRST_SECTOR)
    spec = VmSpec(
        name=name,
        image=IMAGE,
        memory_mib=MEMORY_MIB,
        disk_mib=DISK_MIB,
        nics=(NicSpec(network=NETWORK),),
        user_data=server + extra_user_data,
    )
    client.create_vm(spec, power=Power.RUNNING)
    client.wait_vm(name, [WaitCondition.AGENT])


def check_writes(client: Client, count: int, name: str = NAME) -> None:
    """Check that the guest has stored each of the first `count` numbers exactly once."""
    written = list(range(1, count + 1))
    assert _numbers_in_memory(client, name)[:count] == written, (
        f"{name}: its memory has lost writes"
    )
    assert _numbers_on_disk(client, name, count) == written, f"{name}: its disk has lost writes"


def _numbers_in_memory(client: Client, name: str) -> list[int]:
    """Return the numbers in the guest's memory, in the order of arrival."""
    return _numbers(client, name, "cat /run/kept")


def _numbers_on_disk(client: Client, name: str, count: int) -> list[int]:
    """Return the first numbers on the guest's disk, bypassing its page cache."""
    blocks, size = -(-count // _SECTORS_PER_READ), _SECTORS_PER_READ * SECTOR
    # Number N is in sector FIRST_SECTOR + N.
    skip = FIRST_SECTOR // _SECTORS_PER_READ
    read = f"dd if=/dev/vda iflag=direct bs={size} skip={skip} count={blocks + 1} 2>/dev/null"
    return _numbers(client, name, f"{read} | tr -s ' \\000' '\\n'")[:count]


def _numbers(client: Client, name: str, command: str) -> list[int]:
    output = b"".join(item.stdout for item in client.exec_vm(name, ["sh", "-c", command]))
    return [int(word) for word in output.split()]
