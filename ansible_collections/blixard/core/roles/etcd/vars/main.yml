---
blixard_etcd_tool: /usr/local/sbin/blixard-etcd
blixard_etcd_files: /etc/blixard/etcd
blixard_etcd_name: "{{ (blixard_settings | default({})).node.name | default(ansible_facts.hostname) }}"
blixard_etcd_node_data: "{{ (blixard_settings | default({})).node.data_dir | default('/var/lib/blixard') }}"
blixard_etcd_prefix: "{{ (blixard_settings | default({})).consensus.etcd.prefix | default('/blixard') }}"

# What the survey found: on this host, and on all of the cluster that answered.
blixard_etcd_own: "{{ blixard_etcd_views | selectattr('host', 'eq', inventory_hostname) | first }}"
blixard_etcd_left_out: "{{ groups[blixard_group] | default([]) | reject('in', ansible_play_hosts_all) }}"
blixard_etcd_silent: >-
  {{ (ansible_play_hosts_all + blixard_etcd_left_out) | reject('in', blixard_etcd_views | map(attribute='host')) }}
blixard_etcd_holders: "{{ blixard_etcd_views | selectattr('has_data') }}"
blixard_etcd_signers: "{{ blixard_etcd_views | selectattr('signs') }}"

blixard_etcd_url: >-
  https://{{ '[%s]' % blixard_etcd_own.address if ':' in blixard_etcd_own.address else blixard_etcd_own.address }}

# The hosts of this run that may become members: those that were, then the oldest. etcd takes in no member whose
# version is older than that of all others.
blixard_etcd_candidates: >-
  {{ blixard_etcd_views | selectattr('host', 'in', ansible_play_hosts)
     | selectattr('host', 'in', blixard_etcd_hosts or ansible_play_hosts)
     | sort(attribute='release') | sort(attribute='member_fresh', reverse=true) }}

# The host that signs certificates and asks etcd.
blixard_etcd_keeper: >-
  {{ (blixard_etcd_signers | sort(attribute='has_data', reverse=true) + blixard_etcd_candidates) | first }}

# The lines of "etcdctl member list": id, state, name, peer URL, client URL, whether it is a learner.
blixard_etcd_rows: "{{ blixard_etcd_listed.stdout_lines | default([]) | map('split', ', ') }}"
blixard_etcd_urls: "{{ blixard_etcd_rows | map(attribute=3) | map('regex_replace', '2380$', '2379') }}"
blixard_etcd_present: "{{ blixard_etcd_holders | selectattr('url', 'in', blixard_etcd_urls) }}"

# Members keep their places while their hosts are away. A host that has lost its data takes its place anew.
blixard_etcd_emptied: >-
  {{ blixard_etcd_candidates | rejectattr('has_data') | selectattr('url', 'in', blixard_etcd_urls) }}
blixard_etcd_free: >-
  {{ [0, blixard_etcd_members | int - blixard_etcd_rows | selectattr(1, 'eq', 'started') | length] | max }}
blixard_etcd_oldest: "{{ blixard_etcd_present | map(attribute='release') | min | default(0) }}"
blixard_etcd_further: >-
  {{ blixard_etcd_candidates | reject('in', blixard_etcd_present + blixard_etcd_emptied)
     | selectattr('release', 'ge', blixard_etcd_oldest) }}

# What speaks against the run, where it is bad.
blixard_etcd_checks:
  - bad: "{{ blixard_etcd_signers | length == 0 and blixard_etcd_candidates | length == 0 }}"
    says: "no host of this run is among blixard_etcd_hosts: {{ blixard_etcd_hosts | join(', ') }}"
  - bad: "{{ blixard_etcd_holders | length == 0 and blixard_etcd_silent | length > 0 }}"
    says: >-
      no host that answers has a member, and these do not answer: {{ blixard_etcd_silent | join(', ') }}. Bring them
      back, or take them out of the inventory
  - bad: "{{ blixard_etcd_holders | length == 0 and blixard_etcd_own.is_node }}"
    says: "it is a node of a cluster, but no host has etcd's data: run blixard.core.restore_etcd"
  - bad: "{{ blixard_etcd_holders | length > 0 and blixard_etcd_signers | length == 0 }}"
    says: "no host that answers has {{ blixard_etcd_files }}/ca.key: bring a member back"
  - bad: "{{ blixard_etcd_own.trusts not in [''] + blixard_etcd_signers[:1] | map(attribute='trusts') }}"
    says: "it belongs to another etcd, by {{ blixard_etcd_files }}/ca.pem: remove it from that cluster first"
  - bad: "{{ blixard_etcd_own.other_etcd and blixard_etcd_own in blixard_etcd_candidates }}"
    says: >-
      it has an etcd of its own in /var/lib/etcd/default: stop that and move its data away, or name other hosts in
      blixard_etcd_hosts
  - bad: "{{ not blixard_etcd_own.address is match('[A-Za-z0-9.:-]+$') }}"
    says: "'{{ blixard_etcd_own.address }}' is no address: set blixard_etcd_address, without brackets or port"
  - bad: "{{ blixard_etcd_own.url not in ['', blixard_etcd_url ~ ':2379'] }}"
    says: >-
      its member is at {{ blixard_etcd_own.url }}, and would now be at {{ blixard_etcd_own.address }}: set
      blixard_etcd_address to the old address, or remove the node and add it again
  - bad: "{{ not blixard_etcd_history | string is match('([0-9]+[hms])*[1-9][0-9]*[hms]$') }}"
    says: "blixard_etcd_history is {{ blixard_etcd_history }}: write it as 30m or 2h"
  - bad: "{{ blixard_etcd_backups_kept | int < 1 }}"
    says: "blixard_etcd_backups_kept is {{ blixard_etcd_backups_kept }}: keep at least 1"
blixard_etcd_objections: "{{ blixard_etcd_checks | selectattr('bad') | map(attribute='says') }}"

# The same for a restore. A member or a daemon that is left out would go on with the state that is given up.
blixard_etcd_missing: "{{ blixard_etcd_left_out + ansible_play_hosts_all | difference(ansible_play_hosts) }}"
blixard_etcd_set_up: "{{ blixard_etcd_views | selectattr('url') }}"
blixard_etcd_restorers: >-
  {{ blixard_etcd_set_up
     | selectattr('release', 'eq', blixard_etcd_set_up | map(attribute='release') | min | default(0))
     | map(attribute='host') }}
blixard_etcd_restore_checks:
  - bad: "{{ blixard_etcd_missing | length > 0 }}"
    says: >-
      the run needs all hosts, and lacks {{ blixard_etcd_missing | join(', ') }}. Take those that are lost for good out
      of the inventory
  - bad: "{{ blixard_etcd_restore_host not in blixard_etcd_restorers }}"
    says: >-
      {{ blixard_etcd_restore_host }} is no member, or has a newer Debian than others. Have the file on one of:
      {{ blixard_etcd_restorers | join(', ') }}
blixard_etcd_restore_objections: "{{ blixard_etcd_restore_checks | selectattr('bad') | map(attribute='says') }}"
