---
minor_changes:
  - blixard_support - new module that saves the diagnostics of all reachable nodes to an archive.
