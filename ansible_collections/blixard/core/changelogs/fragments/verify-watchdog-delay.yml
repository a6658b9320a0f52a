---
bugfixes:
  - verify role - the fencing test fails if the watchdog resets the host later than a failover allows for.
