---
minor_changes:
  - blixard_security_group - add the option ``allowed_addresses``, and the rule options ``group`` and ``description``.
  - blixard_security_group - accept further protocols, IP protocol numbers, and service names such as ``ssh``.
  - blixard_security_group - warn about a label that no VM has, and about a group that does not exist.
  - blixard_network - return the nodes that cannot provide the network as ``network.unavailable``.
bugfixes:
  - blixard_security_group - do not report a change if only the order of the rules differs.
  - blixard_network_info - list a node that cannot provide a network in ``missing_on``.
