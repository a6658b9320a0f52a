---
security_fixes:
  - blixard_security_group - a string such as ``protocol=tcp,address=192.0.2.0/24`` is one rule. It was split into two
    wider rules.
bugfixes:
  - All list options and list variables of roles parse a string, or refuse it. Roles read such a string by character.
