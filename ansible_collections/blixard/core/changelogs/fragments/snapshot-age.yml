---
minor_changes:
  - >-
    blixard_vm_snapshot - the option ``max_age`` replaces an old snapshot, or refuses to revert to it. Messages name the
    age of an existing snapshot, and a different description causes a warning.
