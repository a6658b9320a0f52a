---
minor_changes:
  - blixard_vm, blixard_vms - add ``purge_labels`` and ``remove_labels``.
  - blixard_vm, blixard_vms - accept ``disks`` and ``protect`` as ``blixard_vm_info`` returns them.
  - blixard_security_group - add ``purge_*`` and ``remove_*`` options for rules and allowed addresses.
  - blixard_security_group - accept rules as ``blixard_security_group_info`` returns them.
bugfixes:
  - blixard_vm, blixard_vms - clones follow ``placement``, and spread like new VMs on shared pools.
  - modules - warn if an empty ``endpoint`` or ``token`` falls back to the environment, and fail such a deletion.
  - modules - fail a deletion if an option that limits it, such as ``tenant`` or ``uuid``, has no value.
  - blixard_vms - limit ``purge`` to the tenants that the task names, and name the deleted and the spared VMs.
  - blixard_vm - ignore ``clone_of`` with ``state=absent``, and warn about an interface with an empty ``network``.
  - blixard_token - warn about an empty list of ``tenants``.
  - blixard_deleted_vm - fail ``state=undeleted`` if a new VM has the name of a purged VM.
  - blixard_backup_schedule, blixard_offsite_copy - keep the retention rules if no rule in ``keep`` has a value.
