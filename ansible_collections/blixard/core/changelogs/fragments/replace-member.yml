---
minor_changes:
  - cluster role - add ``blixard_replace``, with which a reinstalled host takes the place of its node.
  - blixard_member - add the option ``replace``. A removal returns ``deleted_vms`` and ``deleted_volumes``.
