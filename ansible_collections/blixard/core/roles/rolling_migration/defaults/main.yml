---
# Documentation of these variables: ansible-doc -t role blixard.core.rolling_migration
blixard_at_once: 1
blixard_without_majority: false
blixard_lock_timeout: 0
blixard_lock_ttl: 60
blixard_lock_owner: ""
blixard_wait_for_ceph: true
blixard_ceph_timeout: 3600
blixard_ceph_admin_host: ""
blixard_ceph_command: ""
blixard_upgrade: running
blixard_upgrade_tasks: ""
blixard_debian_release: ""
blixard_migrate_outdated: true
blixard_reboot_check_tasks: ""
blixard_most_uptime_hours: 0
blixard_before_tasks: ""
blixard_drained_tasks: ""
blixard_after_tasks: ""
blixard_task_timeout: 3600
blixard_unmovable: refuse
blixard_moves_at_once: 0
blixard_drain_timeout: 0
blixard_expendable_guests: []
blixard_reboot_command: ""
blixard_boot_time_command: cat /proc/sys/kernel/random/boot_id
blixard_reboot_test_command: whoami
blixard_reboot_timeout: 900
blixard_steering_host: ""
blixard_health_timeout: 600
blixard_recovery_timeout: 1800
blixard_accept: []
blixard_canary: false
blixard_check_host: true
blixard_soak_time: 0
blixard_baseline_directory: /var/lib
blixard_doctor_command: [blixard, doctor, --no-probe, --output, json]
blixard_guests_command: [virsh, --connect, qemu:///system, list, --uuid, --name]
blixard_return: all
blixard_return_timeout: 0
blixard_report: ""
blixard_report_hours: 12
