---
minor_changes:
  - relay role - new role that runs a relay for nodes behind NAT, and copies its CA certificate and a token to the nodes.
