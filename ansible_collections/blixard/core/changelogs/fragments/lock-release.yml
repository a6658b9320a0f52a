---
minor_changes:
  - blixard_backup - add ``release``, which deletes a backup under object lock once the current lock has ended.
