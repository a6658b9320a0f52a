---
minor_changes:
  - blixard_vm - ``wait_for`` accepts ``updated``, ``disks_moved`` and ``applied``. Pending changes cause a warning.
  - blixard_volume - add ``wait_for_move``. A move that is still running causes a warning.
bugfixes:
  - blixard_vm - wait until the node has applied a change, and fail with the node's reason. A second run tries again.
  - blixard_vm - after a change of a leased address, the condition ``address`` waits for the new address.
  - blixard_volume - fail if the move to the requested pool has failed.
