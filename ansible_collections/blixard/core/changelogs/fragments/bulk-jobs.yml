---
minor_changes:
  - node role - add ``blixard_bulk_mib_per_second`` and ``blixard_scratch_dir``.
