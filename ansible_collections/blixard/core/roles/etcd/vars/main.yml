---
blixard_etcd_tool: /usr/local/sbin/blixard-etcd
blixard_etcd_files: /etc/blixard/etcd
blixard_etcd_name: >-
  {{ blixard_etcd_named.stdout | default('') or (blixard_settings | default({})).node.name | default('')
     or ansible_facts.hostname | lower }}
blixard_etcd_node_data: "{{ (blixard_settings | default({})).node.data_dir | default('/var/lib/blixard') }}"
blixard_etcd_prefix: "{{ (blixard_settings | default({})).consensus.etcd.prefix | default('/blixard') }}"

# The results of survey.yml, for this host and for all reachable hosts of the cluster.
blixard_etcd_own: "{{ blixard_etcd_views | selectattr('host', 'eq', inventory_hostname) | first }}"
blixard_etcd_left_out: "{{ groups[blixard_group] | default([]) | reject('in', ansible_play_hosts_all) }}"
blixard_etcd_silent: >-
  {{ (ansible_play_hosts_all + blixard_etcd_left_out) | reject('in', blixard_etcd_views | map(attribute='host')) }}
blixard_etcd_holders: "{{ blixard_etcd_views | selectattr('has_data') }}"
blixard_etcd_signers: "{{ blixard_etcd_views | selectattr('signs') }}"

blixard_etcd_url: >-
  https://{{ '[%s]' % blixard_etcd_own.address if ':' in blixard_etcd_own.address else blixard_etcd_own.address }}

# The hosts of this run that may become members: former members first, then by oldest release. etcd
# does not accept a member whose version is older than that of all other members.
blixard_etcd_candidates: >-
  {{ blixard_etcd_views | selectattr('host', 'in', ansible_play_hosts)
     | selectattr('host', 'in', blixard_etcd_hosts | blixard.core.as_list or ansible_play_hosts)
     | sort(attribute='release') | sort(attribute='member_fresh', reverse=true) }}

# The host that signs certificates and queries etcd.
blixard_etcd_keeper: >-
  {{ (blixard_etcd_signers | sort(attribute='has_data', reverse=true) + blixard_etcd_candidates) | first }}

# The lines of "etcdctl member list": id, state, name, peer URL, client URL, whether it is a learner.
blixard_etcd_rows: "{{ blixard_etcd_listed.stdout_lines | default([]) | map('split', ', ') }}"
blixard_etcd_urls: "{{ blixard_etcd_rows | map(attribute=3) | map('regex_replace', '2380$', '2379') }}"
blixard_etcd_present: "{{ blixard_etcd_holders | selectattr('url', 'in', blixard_etcd_urls) }}"

# An unreachable host keeps its membership. A host that has lost its data is added again.
blixard_etcd_emptied: >-
  {{ blixard_etcd_candidates | rejectattr('has_data') | selectattr('url', 'in', blixard_etcd_urls) }}
blixard_etcd_free: >-
  {{ [0, blixard_etcd_members | int - blixard_etcd_rows | selectattr(1, 'eq', 'started') | length] | max }}
blixard_etcd_oldest: "{{ blixard_etcd_present | map(attribute='release') | min | default(0) }}"
blixard_etcd_further: >-
  {{ blixard_etcd_candidates | reject('in', blixard_etcd_present + blixard_etcd_emptied)
     | selectattr('release', 'ge', blixard_etcd_oldest | int) }}

# Preflight checks. The run fails with each message whose condition is true.
blixard_etcd_checks:
  - failed: "{{ blixard_etcd_signers | length == 0 and blixard_etcd_candidates | length == 0 }}"
    message: >-
      no host of this run is listed in blixard_etcd_hosts:
      {{ blixard_etcd_hosts | blixard.core.as_list | join(', ') }}
  - failed: "{{ blixard_etcd_holders | length == 0 and blixard_etcd_silent | length > 0 }}"
    message: >-
      no reachable host runs a member, and these hosts are unreachable: {{ blixard_etcd_silent | join(', ') }}.
      Start them, or remove them from the inventory
  - failed: "{{ blixard_etcd_holders | length == 0 and blixard_etcd_own.is_node }}"
    message: "the host is a node of a cluster, but no host has etcd's data: run blixard.core.restore_etcd"
  - failed: "{{ blixard_etcd_holders | length > 0 and blixard_etcd_signers | length == 0 }}"
    message: "no reachable host has {{ blixard_etcd_files }}/ca.key: start one of the members"
  - failed: "{{ blixard_etcd_own.trusts not in [''] + blixard_etcd_signers[:1] | map(attribute='trusts') }}"
    message: "{{ blixard_etcd_files }}/ca.pem belongs to another etcd: remove the host from that cluster first"
  - failed: "{{ blixard_etcd_own.other_etcd and blixard_etcd_own in blixard_etcd_candidates }}"
    message: >-
      the host has another etcd in /var/lib/etcd/default: stop that etcd and move its data away, or list other hosts
      in blixard_etcd_hosts
  - failed: "{{ not blixard_etcd_own.address is match('[A-Za-z0-9.:-]+$') }}"
    message: "'{{ blixard_etcd_own.address }}' is not an address: set blixard_etcd_address, without brackets or port"
  - failed: "{{ blixard_etcd_own.url not in ['', blixard_etcd_url ~ ':2379'] }}"
    message: >-
      the host's member is at {{ blixard_etcd_own.url }}, and would now be at {{ blixard_etcd_own.address }}: set
      blixard_etcd_address to the old address, or remove the node and add it again
  - failed: "{{ not blixard_etcd_history | string is match('([0-9]+[hms])*[1-9][0-9]*[hms]$') }}"
    message: "blixard_etcd_history is {{ blixard_etcd_history }}: use a duration such as 30m or 2h"
  - failed: "{{ blixard_etcd_backups_kept | int < 1 }}"
    message: "blixard_etcd_backups_kept is {{ blixard_etcd_backups_kept }}: keep at least 1"
blixard_etcd_objections: "{{ blixard_etcd_checks | selectattr('failed') | map(attribute='message') }}"

# Preflight checks for a restore. A member or daemon that is not part of the run would continue with
# the discarded state.
blixard_etcd_missing: "{{ blixard_etcd_left_out + ansible_play_hosts_all | difference(ansible_play_hosts) }}"
blixard_etcd_set_up: "{{ blixard_etcd_views | selectattr('url') }}"
blixard_etcd_restorers: >-
  {{ blixard_etcd_set_up
     | selectattr('release', 'eq', blixard_etcd_set_up | map(attribute='release') | min | default(0))
     | map(attribute='host') }}
blixard_etcd_restore_checks:
  - failed: "{{ blixard_etcd_missing | length > 0 }}"
    message: >-
      the run must include all hosts, but lacks {{ blixard_etcd_missing | join(', ') }}. Remove permanently lost
      hosts from the inventory
  - failed: "{{ blixard_etcd_restore_host not in blixard_etcd_restorers }}"
    message: >-
      {{ blixard_etcd_restore_host }} is not a member, or runs a newer Debian than other members.
      Copy the file to one of:
      {{ blixard_etcd_restorers | join(', ') }}
blixard_etcd_restore_objections: "{{ blixard_etcd_restore_checks | selectattr('failed') | map(attribute='message') }}"
