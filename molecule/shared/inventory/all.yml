---
# Variables of all scenarios. The hosts come from inventories/lab.
all:
  vars:
    checkout: "{{ lookup('env', 'MOLECULE_PROJECT_DIRECTORY') }}"
    scratch: "{{ lookup('env', 'MOLECULE_EPHEMERAL_DIRECTORY') }}"
    lab: "{{ checkout }}/scripts/lab"
    guest_image: "{{ checkout }}/.cache/guest/tiny-debian.qcow2"
    # The boot ID changes with each boot, so the console shows whether a guest kept running.
    heartbeat: |
      #!/bin/sh
      while :; do echo "ALIVE $(cat /proc/sys/kernel/random/boot_id)"; sleep 1; done &
    # The guests that look.yml finds now, and the state that note.yml recorded earlier.
    guests: >-
      {{ ansible_play_hosts | map('extract', hostvars, ['seen', 'stdout']) | map('from_yaml') | select | combine }}
    before: "{{ lookup('file', scratch ~ '/guests.json') | from_json }}"
