---
minor_changes:
  - rolling_migration role - print the plan and the report as lists of lines. Check mode saves the plan as the artifact
    ``blixard_rolling_plan``.
  - restore playbook - name the VM that ``restore_replace`` overwrites.
  - brief callback - print a ``msg`` that is a list of strings as plain lines.
bugfixes:
  - backup playbook - fail if ``backup_labels`` matches no VM.
  - restore playbook - try a restore in place in check mode before stopping the VM.
  - blixard_backup - fail in check mode if a restore would replace a running VM that has deletion protection.
