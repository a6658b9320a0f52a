---
# The role blixard.core.cluster joins the other hosts to this one too.
blixard_recover_first: >-
  {{ ansible_play_hosts
     | zip(ansible_play_hosts | map('extract', hostvars) | map(attribute='blixard_witness', default=false)
           | map('bool'))
     | rejectattr(1) | map('first') | first }}
blixard_recover_key_files: [ca.pem, ca.key, secrets.key]
# In memory, so that an interrupted run leaves no key on a disk.
blixard_recover_directory: /run/blixard-recovery

blixard_recover_plan: "{{ hostvars[blixard_recover_first].blixard_recover_planned.stdout | from_json }}"
blixard_recover_pool_options: >-
  {{ blixard_recover_lost_pools | blixard.core.as_list | map('regex_replace', '^', '--lost-pool=') | list }}
blixard_recover_mode_option: "{{ ['--rehearsal'] if blixard_recover_rehearsal | bool else [] }}"

# What this host's daemon reported before the role changed anything.
blixard_recover_has_daemon: "{{ blixard_recover_seen.rc == 0 }}"
blixard_recover_status: "{{ blixard_recover_seen.stdout | from_json }}"
blixard_recover_is_rehearsing: "{{ blixard_recover_status.pause.rehearsal | default(false) }}"
blixard_recover_is_restored: "{{ blixard_recover_status.cluster_id == blixard_recover_plan.cluster_id }}"
