---
minor_changes:
  - blixard_notification_target - add ``public_headers`` for headers that Ansible should not hide.
  - blixard_bmc, blixard_notification_target, blixard_backup_schedule - warn if an omitted option resets a setting.
  - blixard_vm_retention - warn about a retention of less than an hour.
bugfixes:
  - blixard_backup_schedule, blixard_offsite_copy - ``keep`` no longer removes the rules that it omits. Set a rule
    to 0 to remove it.
  - blixard_offsite_copy - an empty ``node`` selects any node, as documented.
  - blixard_backup_drill - drill a backup again if it has not passed the task's checks.
  - blixard_notification_target - refuse a header without a value, and accept recipients that are separated by
    commas and spaces.
  - blixard_bmc, blixard_image, blixard_notification_target - ignore the final line break of a password or a header.
  - blixard_vm, blixard_vms - an omitted suboption of ``protect`` keeps its value, and ``placement`` warns about the
    rules that it removes by omitting them.
  - blixard_token - check mode refuses a delegated token whose role cannot be delegated.
  - blixard_vm_info - ``spec.user_data`` is null for a VM with user data. As an option, the former empty string
    erased the user data.
  - blixard_backup_schedule - ``drill`` accepts the value that blixard_backup_info returns.
security_fixes:
  - blixard_token - a replacement keeps the lifetime of the old token unless ``ttl`` is set. It used to never expire.
