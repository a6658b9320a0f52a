---
bugfixes:
  - verify role - a refused request gets the remedy of its cause, and each kind of network has its own remedy.
  - verify role - the table states a finding of several nodes once, and the hosts keep the report for support archives.
