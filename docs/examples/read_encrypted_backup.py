"""Write one stored disk of an encrypted backup store to a raw image, without Blixard.

    python read_encrypted_backup.py KEY_FILE MANIFEST_FILE VOLUME OUTPUT

VOLUME is the name of a volume, `:image` for the image file, or `:root` for the blocks that the
guest wrote to its root disk. To get the complete root disk, convert the image file to a raw image,
and pass that image as OUTPUT for `:root`.

The script needs the program age, and the Python packages blake3, pynacl and zstandard. It follows
docs/reference/backup-format.md.
"""

import json
import struct
import subprocess
import sys
from pathlib import Path

import zstandard
from blake3 import blake3
from nacl.secret import Aead

key_file, manifest_file, volume, output = sys.argv[1:]
(identity,) = (line for line in Path(key_file).read_bytes().split() if line.startswith(b"AGE-"))
digest_key, encryption_key = (
    blake3(identity, derive_key_context=f"blixard backup store 2 {purpose}").digest()
    for purpose in ("digest", "encryption")
)
aead = Aead(encryption_key)

manifest = subprocess.check_output(["age", "--decrypt", "--identity", key_file, manifest_file])
checksum, head, body = manifest.splitlines(keepends=True)
assert blake3(head, key=digest_key).hexdigest() == checksum.decode().strip()
assert blake3(body, key=digest_key).hexdigest() == json.loads(head)["body_blake3"]
vm = json.loads(body)
contents = {each["name"]: each["content"] for each in vm["volumes"]}
content = (contents | {":root": vm["root"], ":image": vm["image"]["content"]})[volume]

locations = {}
for pack in Path(manifest_file).resolve().parent.parent.glob("packs/*/*"):
    with pack.open("rb") as file:
        file.seek(-36, 2)
        table_bytes = 36 * int.from_bytes(file.read(4), "little") + 40
        file.seek(-36 - table_bytes, 2)
        table, offset = aead.decrypt(file.read(table_bytes), pack.name.encode()), 8
    for name, field in struct.iter_unpack("<32sI", table):
        is_compressed, length = divmod(field, 2**31)
        locations[name] = pack, offset, length, is_compressed
        offset += length


def read_chunk(name: bytes) -> bytes:
    pack, offset, length, is_compressed = locations[name]
    with pack.open("rb") as file:
        file.seek(offset)
        data = aead.decrypt(file.read(length), name)
    return zstandard.decompress(data) if is_compressed else data


Path(output).touch(mode=0o600)
with Path(output).open("r+b") as disk:
    for index, list_name in content["lists"].items():
        names = struct.iter_unpack("32s", read_chunk(bytes.fromhex(list_name)))
        for block, (name,) in enumerate(names, 256 * int(index)):
            if name != bytes(32):
                disk.seek(block * 65536)
                disk.write(bytes(65536) if name == b"\xff" * 32 else read_chunk(name))
    disk.truncate(content["size_bytes"])
