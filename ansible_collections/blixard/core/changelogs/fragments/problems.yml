---
minor_changes:
  - blixard_cluster_info - return ``problems``, the list that ``blixard status`` shows, and ``fault_tolerance``.
bugfixes:
  - blixard_vm_recover - a VM on a shared pool that is being deleted can fail over, which finishes the deletion.
