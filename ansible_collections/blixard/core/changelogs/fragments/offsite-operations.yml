---
minor_changes:
  - blixard_operation_info - add ``with_offsite``, which also lists the runs of off-site copies.
bugfixes:
  - blixard_offsite_copy - the result of a run includes the work of the run that was in progress when the task began.
