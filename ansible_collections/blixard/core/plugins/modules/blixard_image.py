#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_image
short_description: Manage an image of a Blixard cluster
version_added: "0.1.0"
description:
  - Adds a disk image to the cluster from an uploaded file, a file on the node, a URL that the
    node downloads, or the image catalogue.
  - The disk format can be raw, qcow2, vmdk, vdi, vhd or vhdx. The disk can be compressed with xz,
    gzip, zstd or bzip2, or be inside a tar, zip or OVA archive. The node unpacks and converts the
    disk. An interrupted import resumes on the next run.
  - The content of an image name and version is immutable. Data that the cluster already has is not
    uploaded again.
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
      - V(present) ensures that the image exists with this content. A new image requires O(path),
        O(controller_path), O(node_path), O(url) or O(catalog).
      - V(absent) deletes the image. This fails while a VM is based on the image.
    type: str
    choices: [present, absent]
    default: present
  path:
    description:
      - File to upload, on the host that calls the API (see O(transport)). In a play that runs on
        the nodes, that host is the node. Use O(controller_path) for a file on the controller.
      - On the controller, a relative path is searched in the C(files) directories of the role and
        the playbook, then in the current directory.
    type: path
  controller_path:
    description:
      - File on the controller to upload, regardless of O(transport). A relative path is searched in
        the same way as O(path).
      - If the target calls the API and the cluster lacks the content, the file is first copied to
        Ansible's temporary directory on the target, which needs enough free space.
    type: path
    version_added: "0.9.0"
  node_path:
    description: File on the node, below one of its configured import directories. Nothing is uploaded.
    type: str
  url:
    description:
      - An http, https or sftp URL that the node downloads. The node connects only to public
        addresses and to the addresses in its C(images.allow_addresses) setting.
      - An sftp URL has the form C(sftp://USER@HOST[:PORT]/PATH), without a password. The node logs
        in with the key in its C(images.sftp_key_file) setting, and only to hosts in
        C(images.sftp_known_hosts_file).
      - Without O(checksum) or O(sha256), an existing image with this name and version is assumed to
        match the URL, and nothing is downloaded. An http URL requires one of these two options.
    type: str
    version_added: "0.2.0"
  catalog:
    description:
      - Pull the image with this O(name) and O(version) from the image catalogue, for all tenants.
      - V(present) pulls a missing image. If the image exists, the vendor is not contacted.
      - V(latest) also reads the vendor's checksum file, and imports a new file as a dated version
        such as C(13-20261231). The other options apply to that version, and RV(image) describes it.
      - Check mode contacts no vendor, so it cannot predict a new dated version.
    type: str
    choices: [present, latest]
    version_added: "0.17.0"
  url_username:
    description:
      - User name for HTTP basic authentication at the server of O(url).
      - The user name, O(url_password) and O(url_headers) are not stored, and are not sent to
        another server after a redirect.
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
      - SHA-256 or SHA-512 checksum of the file as published. A file that does not match is
        rejected.
      - The value is hexadecimal digits with an optional C(sha256:) or C(sha512:) prefix, a line or
        the content of a checksum list such as C(SHA256SUMS), or the path of such a list on the host
        that calls the API. With O(url), the value can also be the https URL of a list.
      - The checksum is stored with the image, so later runs skip the download and conversion.
    type: str
    version_added: "0.9.0"
  tenant:
    description:
      - Tenant that owns the image. The default for a new image is the token's tenant, or
        V(default).
      - All tenants can use the images of the tenant V(shared).
      - With O(state=absent), the task fails unless the image belongs to this tenant. Otherwise an
        existing image is transferred to this tenant, with a warning.
    type: str
    version_added: "0.4.0"
  sha256:
    description:
      - SHA-256 checksum of the file, in any form that O(checksum) accepts. A file that does not
        match is rejected.
      - If the image exists with this name, version and checksum, the task makes one API call and
        does not read the source. For a new name or version, the source is always read and compared,
        even if the cluster has another image with this checksum.
      - Without a source, the image is created from data with this checksum that the node already
        has.
    type: str
  format:
    description:
      - Format of the unpacked image. V(auto) lets the node detect the format. Disks of other
        hypervisors are converted to V(qcow2).
      - With V(raw), a tar or zip archive is not unpacked and is used as the disk.
    type: str
    choices: [auto, raw, qcow2]
    default: auto
  metadata:
    description:
      - Key-value strings to store with the image. Numbers are converted to strings.
      - Anyone who can see the image can read the metadata. Values that look like secrets are
        rejected.
    type: dict
  replicas:
    description:
      - Minimum number of nodes that store the image. Replicas are spread across the node labels
        C(region) and C(zone). V(0) uses the cluster's image rules.
      - If this option is omitted, the current value is kept. The same applies to O(pinned) and
        O(prefetched).
    type: int
    version_added: "0.5.0"
  pinned:
    description:
      - Nodes that fetch and keep the image. Each item is a node name, a label in the form
        V(KEY=VALUE), or V(all).
      - The list replaces the current list. An empty list unpins the image on all nodes.
    type: list
    elements: str
    version_added: "0.5.0"
  prefetched:
    description: >-
      Nodes that fetch the image before a VM needs it, in the same format as O(pinned). These nodes
      may remove the image later.
    type: list
    elements: str
    version_added: "0.5.0"
  wait:
    description: Wait until the requested replicas exist.
    type: bool
    default: true
    version_added: "0.5.0"
  wait_timeout:
    description: Seconds to wait for the replicas.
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
- name: Upload an image from the controller
  blixard.core.blixard_image:
    name: tiny-debian
    version: "1"
    path: images/tiny-debian.qcow2

- name: Import an image from a file on the node
  blixard.core.blixard_image:
    name: debian
    version: "13.1"
    node_path: /var/lib/blixard/import/debian-13.1.qcow2
    metadata:
      os: debian

- name: Pull Debian's current cloud image, as a dated version if debian:13 is older
  blixard.core.blixard_image:
    name: debian
    version: "13"
    catalog: latest

- name: Download an image from a URL whose file never changes
  blixard.core.blixard_image:
    name: web
    version: "2.4"
    url: https://images.example.com/web/2.4/web.qcow2
    checksum: https://images.example.com/web/2.4/SHA512SUMS

- name: Download a vendor's appliance and extract its disk
  blixard.core.blixard_image:
    name: appliance
    version: "7.2"
    url: https://downloads.example.com/appliance-7.2.ova
    url_username: customer
    url_password: "{{ vendor_password }}"
    checksum: "{{ lookup('ansible.builtin.file', 'SHA256SUMS') }}"

- name: Store an image on three nodes and on every node of a zone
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
  description: The image record. Null if the image is absent, and for a new image in check mode.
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
    is_iso: false
    created_at_ms: 1790000000000
    used_by: 1
    placing: {replicas: 0, pins: [], prefetch: []}
    source: {form: vmdk in tar, sha256: 77e1c0ffee0000000000000000000000000000000000000000000000000000ff, sha512: ""}
transferred:
  description: Bytes that each node sent to other nodes, if the task waited for replicas.
  returned: success
  type: dict
  contains:
    origin:
      description: Bytes sent by nodes that had the image before this task.
      type: dict
      sample: {demo1: 13200000}
    peers:
      description: Bytes forwarded by nodes that had just received them.
      type: dict
      sample: {demo2: 12800000}
diff:
  description: The image record before and after the task, as YAML.
  returned: success
  type: dict
msg:
  description: A short summary.
  returned: always
  type: str
  sample: 13.2 MB, sha256 4be1…
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: spec.vcpus
    reason:
      description:
        - Machine-readable cause of the error, such as V(not_ready), V(node_full) or V(fencing_required).
          Use this value in conditions instead of matching the message.
        - The meaning of a value never changes. Later versions add values.
      returned: when the daemon reports a reason
      type: str
      version_added: 0.11.0
    retry_after:
      description: Seconds to wait before a retry, if the API provides a value.
      type: float
    endpoint:
      description: The endpoint that returned the error. Empty if no endpoint was called.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE
from ansible_collections.blixard.core.plugins.module_utils._image import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import UrlModule, run_and_exit


def main():
    module = UrlModule(supports_check_mode=True, **IMAGE)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
