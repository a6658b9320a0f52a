---
minor_changes:
  - Add the playbook ``blixard.core.recover``, which examines the hosts after a failure, shows a plan, and carries it
    out after a confirmation.
