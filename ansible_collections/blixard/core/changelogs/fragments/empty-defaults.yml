---
minor_changes:
  - >-
    modules - warn if an empty string selects a default that permits more. This applies to ``read_only`` of a disk,
    the rules in ``placement`` and ``keep``, ``without_user_data``, ``without_nics``, and ``force`` for a file.
