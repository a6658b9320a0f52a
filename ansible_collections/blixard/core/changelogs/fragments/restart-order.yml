---
bugfixes:
  - node role - restart the nodes that are cut off from the leader first, and warn before a restart that interrupts
    the quorum.
  - relay role - renew a certificate of the relay's private CA that expires within 30 days, and fail if another
    certificate has expired.
