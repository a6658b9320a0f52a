---
minor_changes:
  - blixard_image - ``controller_path`` uploads a file from the controller, also in a play on the nodes.
  - blixard_vm - check mode returns the planned ``vm`` and ``node`` of a new VM.
  - blixard_vm - ``wait_for`` accepts ``detached``.
  - modules - an empty string counts as not set. The notes of each module list the exceptions.
  - modules - ``msg`` names the option instead of the API's field. ``error.field`` is unchanged.
bugfixes:
  - blixard_image - the error for a missing ``path`` names the machine that was searched.
  - blixard_vm - a task that detaches a volume waits until the volume is free.
  - modules - an unknown option is reported as an unsupported parameter.
