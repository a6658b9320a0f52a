---
security_fixes:
  - >-
    modules - an option that is ``null`` fails the task if omitting the option grants access. This applies to the
    fields of a
    security group rule, ``egress``, ``security_groups``, ``vlan``, the ``tenant`` of a network or pool, the
    ``tenants`` and
    ``ttl`` of a token, the ``text`` of a policy, and ``keep.prefix``. Use ``omit`` to leave such an option out.
  - "blixard_security_group - reject the rule ``{}``, which allowed everything. Write ``{protocol: any}`` instead."
minor_changes:
  - modules, lookup and inventory plugin - warn about a filter, limit or checksum that is ``null`` or empty.
bugfixes:
  - blixard_token - ``state=absent`` with a ``name`` or ``session`` of ``null`` revoked an unrelated token.
