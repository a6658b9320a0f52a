---
bugfixes:
  - verify role - the fencing test fails if the watchdog resets the host later than a failover allows for.
  - verify role - ``blixard_verify_timeout`` also applies to writing and reading the test data in a guest.
