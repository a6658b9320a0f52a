---
minor_changes:
  - blixard_restore_pause - return the recovery plan as ``plan``.
