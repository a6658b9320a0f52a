---
minor_changes:
  - modules - accept choices in any letter case, and ignore spaces around names, label keys and label values.
  - blixard_security_group - accept a list of ports, the protocol ``all``, and a label that is written as a mapping.
  - blixard_network - ``trunk`` accepts a list.
