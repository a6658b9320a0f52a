---
minor_changes:
  - blixard inventory plugin - add the options ``hostnames``, ``filters`` and ``tenant``.
  - blixard lookup plugin, blixard_vm_info - add the option ``tenant``.
  - blixard_vm, blixard_vms - accept ``state=running`` and the aliases ``cores``,
    ``memory_mib``, ``max_memory_mib`` and ``disk_mib``.
  - blixard_vm_snapshot - add the option ``keep``, ``state=pruned`` and the alias ``vm`` for ``name``.
  - blixard_vms - document each suboption in full.
  - modules - a failed task returns ``error.reason``, a machine-readable cause, if the daemon reports one.
  - modules, roles and playbooks - messages and task names use standard terms. Conditions should test ``error.code``,
    ``error.field`` or ``error.reason`` instead of ``msg``.
security_fixes:
  - blixard inventory plugin - omit a VM that is named ``localhost``, or that has the name of a
    group or of a node from another source.
  - blixard_image - hide the credentials and the query of a URL in verbose output and in the
    target's system log.
bugfixes:
  - backup and restore playbooks - keep the text answers of an AWX survey unchanged with ansible-core 2.19 and later.
  - blixard inventory plugin - an unknown option is an error. A misspelt filter selected every VM.
  - blixard_node, blixard_token - the diff shows the reason of a node and the lifetime of a token.
  - blixard_vm, blixard_vms, blixard_vm_snapshot - check mode shows a diff when an image,
    a volume or the VM does not exist yet.
