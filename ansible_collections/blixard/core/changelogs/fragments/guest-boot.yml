---
minor_changes:
  - blixard_vm - a wait for the guest that times out quotes the last lines of the serial console.
  - blixard_image - an image from the catalogue has its requirements in metadata keys that begin with ``blixard.``.
  - verify role - ``blixard_verify_own_image`` boots an image of the cluster or the catalogue on every host.
