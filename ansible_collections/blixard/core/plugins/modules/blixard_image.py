#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_image
short_description: Manage one image of a Blixard cluster
version_added: "0.1.0"
description:
  - Shares a disk image with the cluster, from a file that is uploaded or that lies on the node,
    or from a URL that the node fetches.
  - The disk may be raw, qcow2, vmdk, vdi, vhd or vhdx; compressed by xz, gzip, zstd or bzip2; in a tar, a zip or
    an OVA. The node unpacks and converts it. An import that was interrupted goes on in the next run.
  - A name and version stand for one content for ever; bytes that the cluster has are not sent again.
options:
  name:
    description: Name of the image.
    type: str
    required: true
  version:
    description: Version of the image.
    type: str
    default: "1"
  state:
    description:
      - V(present) makes sure that the image is there with this content. One that is new needs O(path),
        O(controller_path), O(node_path) or O(url).
      - V(absent) deletes the image, which is refused while a VM is built on it.
    type: str
    choices: [present, absent]
    default: present
  path:
    description:
      - File to upload. It lies where the call is made, see O(transport). In a play on the nodes
        that is the node; use O(controller_path) for a file on the controller.
      - On the controller a relative path is looked for in the C(files) directories of the role
        and the playbook, then in the current directory.
    type: path
  controller_path:
    description:
      - File on the controller to upload, wherever the call is made. A relative path is searched like O(path).
      - If the call is made on the target and the cluster lacks the content, the file is first copied to
        Ansible's temporary directory there, which needs room for it.
    type: path
    version_added: "0.9.0"
  node_path:
    description: File on the node, below one of its configured import directories. Nothing is uploaded.
    type: str
  url:
    description:
      - An http, https or sftp URL that the node fetches. It connects to public addresses, and to those
        that its setting C(images.allow_addresses) names.
      - An sftp URL is C(sftp://USER@HOST[:PORT]/PATH), without a password. The node logs in with the
        key of its setting C(images.sftp_key_file), to hosts of C(images.sftp_known_hosts_file).
        Added in 0.2.0.
      - Without O(checksum) or O(sha256), an image that exists under the name and version is taken for what the
        URL leads to, and nothing is fetched. An http URL needs one of them.
    type: str
    version_added: "0.2.0"
  url_username:
    description:
      - User to log in as at the server of O(url), by HTTP basic authentication.
      - It, O(url_password) and O(url_headers) go to no other server that this one redirects to, and are kept nowhere.
    type: str
    version_added: "0.9.0"
  url_password:
    description: Password of O(url_username).
    type: str
    version_added: "0.9.0"
  url_headers:
    description: Headers for the server of O(url), such as C(Authorization).
    type: dict
    version_added: "0.9.0"
  checksum:
    description:
      - SHA-256 or SHA-512 of the file as it is published. Other bytes are refused.
      - Hexadecimal digits, by themselves or after C(sha256:) or C(sha512:); a line or the text of a list such as
        C(SHA256SUMS); or the path of such a list, where the call is made. With O(url) also the https address of one.
      - The checksum is kept with the image, so that a later run downloads and converts nothing.
    type: str
    version_added: "0.9.0"
  tenant:
    description:
      - Tenant that the image belongs to. For a new one, the default is the token's own tenant, or V(default).
      - Everybody can use the images of V(shared).
    type: str
    version_added: "0.4.0"
  sha256:
    description:
      - SHA-256 of the file, in any form of O(checksum). Other bytes are refused.
      - An image that exists under the name and version with this checksum costs one call, and its
        source is not read. Under a new name or version the source is always read and compared, also
        where the cluster has an image with this checksum.
      - Without a source, the image is made from the bytes with this checksum that the node has.
    type: str
  format:
    description:
      - Format of the image once it is unpacked; V(auto) lets the node detect it. Disks of other hypervisors become V(qcow2).
      - With V(raw), a tar or zip archive is itself the disk.
    type: str
    choices: [auto, raw, qcow2]
    default: auto
  metadata:
    description:
      - Texts to keep with the image. Numbers become texts.
      - Everybody who sees the image can read them; what looks like a secret is refused.
    type: dict
  replicas:
    description:
      - On how many nodes the image is to be at least. They are spread over the nodes' labels C(region)
        and C(zone). V(0) means as many as the cluster's rules say.
      - Without this option, what was asked for before stays. The same goes for O(pinned) and O(prefetched).
    type: int
    version_added: "0.5.0"
  pinned:
    description:
      - Nodes that fetch the image and keep it, by name, by a label as V(KEY=VALUE), or V(all).
      - The list replaces the old one; an empty one unpins the image everywhere.
    type: list
    elements: str
    version_added: "0.5.0"
  prefetched:
    description: Nodes that fetch the image before a VM needs it, as in O(pinned). They need not keep it.
    type: list
    elements: str
    version_added: "0.5.0"
  wait:
    description: Whether to wait until the copies are there that these options ask for.
    type: bool
    default: true
    version_added: "0.5.0"
  wait_timeout:
    description: How many seconds to wait for them.
    type: int
    default: 3600
    version_added: "0.5.0"
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_image_info
  - module: blixard.core.blixard_vm
"""

EXAMPLES = r"""
- name: Share an image from a file of the controller
  blixard.core.blixard_image:
    name: tiny-debian
    version: "1"
    path: images/tiny-debian.qcow2

- name: Share an image that lies on the node
  blixard.core.blixard_image:
    name: debian
    version: "13.1"
    node_path: /var/lib/blixard/import/debian-13.1.qcow2
    metadata:
      os: debian

- name: Have the node fetch an image
  blixard.core.blixard_image:
    name: debian
    version: "13.1"
    url: https://cloud.debian.org/images/cloud/trixie/latest/debian-13-genericcloud-amd64.qcow2
    checksum: https://cloud.debian.org/images/cloud/trixie/latest/SHA512SUMS

- name: Have the node fetch a vendor's appliance, and take the disk out of it
  blixard.core.blixard_image:
    name: appliance
    version: "7.2"
    url: https://downloads.example.com/appliance-7.2.ova
    url_username: customer
    url_password: "{{ vendor_password }}"
    checksum: "{{ lookup('ansible.builtin.file', 'SHA256SUMS') }}"

- name: Have an image on three nodes, and on every node of a zone
  blixard.core.blixard_image:
    name: debian
    version: "13.1"
    replicas: 3
    pinned: [zone=b]

- name: Delete an image
  blixard.core.blixard_image:
    name: debian
    version: "12.9"
    state: absent
"""

RETURN = r"""
image:
  description: The image's record; null when it is absent, or in check mode when it is new.
  returned: success
  type: dict
  sample:
    name: tiny-debian
    version: "1"
    sha256: 4be1c0ffee0000000000000000000000000000000000000000000000000000ff
    format: qcow2
    size_bytes: 13200000
    virtual_size_bytes: 268435456
    metadata: {os: debian}
    holders: [demo1]
    damaged_on: []
    created_at_ms: 1790000000000
    used_by: 1
    placing: {replicas: 0, pins: [], prefetch: []}
    source: {form: vmdk in tar, sha256: 77e1c0ffee0000000000000000000000000000000000000000000000000000ff, sha512: ""}
transferred:
  description: Bytes that each node has given to others, when copies were waited for.
  returned: success
  type: dict
  contains:
    origin:
      description: By nodes that had the image before this task.
      type: dict
      sample: {demo1: 13200000}
    peers:
      description: By nodes that gave on what had just come to them.
      type: dict
      sample: {demo2: 12800000}
diff:
  description: The image's record before and after, as YAML texts.
  returned: success
  type: dict
msg:
  description: One line for people.
  returned: always
  type: str
  sample: 13.2 MB, sha256 4be1…
error:
  description: What the API said, when the task failed.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: One sentence.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: spec.vcpus
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE
from ansible_collections.blixard.core.plugins.module_utils._image import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import UrlModule, finish


def main():
    module = UrlModule(supports_check_mode=True, **IMAGE)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
