---
minor_changes:
  - blixard_image - takes disks as they are published, compressed, in tar, zip or OVA, and as vmdk, vdi, vhd or vhdx.
  - blixard_image - ``checksum`` takes a SHA-256 or SHA-512, a line or a file of ``SHA256SUMS``, or the address of one.
  - blixard_image - ``url_username``, ``url_password`` and ``url_headers`` log in to the server of ``url``.
  - blixard_image - an interrupted upload or download goes on in the next run.
bugfixes:
  - blixard_image - an HTML page, an archive or an encrypted volume is no longer taken for a raw disk.
