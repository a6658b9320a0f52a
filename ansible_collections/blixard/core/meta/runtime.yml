---
requires_ansible: ">=2.15.0"

action_groups:
  all:
    - blixard_audit_info
    - blixard_backup
    - blixard_backup_drill
    - blixard_backup_info
    - blixard_backup_schedule
    - blixard_bmc
    - blixard_cluster
    - blixard_cluster_backup
    - blixard_cluster_info
    - blixard_deleted_vm
    - blixard_deleted_vm_info
    - blixard_device_class
    - blixard_device_info
    - blixard_domain_info
    - blixard_ha
    - blixard_ha_info
    - blixard_image
    - blixard_image_export
    - blixard_image_info
    - blixard_image_replica
    - blixard_maintenance_lock
    - blixard_member
    - blixard_network
    - blixard_network_info
    - blixard_node
    - blixard_node_health_info
    - blixard_node_info
    - blixard_notification_target
    - blixard_old_disk
    - blixard_offsite_copy
    - blixard_operation
    - blixard_operation_info
    - blixard_unused_data
    - blixard_unused_data_info
    - blixard_pool_import
    - blixard_operation_wait
    - blixard_policy
    - blixard_policy_info
    - blixard_pool
    - blixard_pool_accept_empty
    - blixard_pool_info
    - blixard_quota
    - blixard_quota_info
    - blixard_recovery_point_info
    - blixard_restore_pause
    - blixard_rolling_step
    - blixard_security_group
    - blixard_security_group_info
    - blixard_support
    - blixard_tenant_info
    - blixard_token
    - blixard_token_info
    - blixard_vm
    - blixard_vm_adopt
    - blixard_vm_copy
    - blixard_vm_exec
    - blixard_vm_export
    - blixard_vm_import
    - blixard_vm_info
    - blixard_vm_migrate
    - blixard_vm_recover
    - blixard_vm_live_copy
    - blixard_vm_recreate_disk
    - blixard_vm_retention
    - blixard_vm_snapshot
    - blixard_vms
    - blixard_volume
    - blixard_volume_info

# blixard.core.vm is the short way to write blixard.core.blixard_vm.
plugin_routing:
  modules:
    audit_info:
      redirect: blixard.core.blixard_audit_info
    backup:
      redirect: blixard.core.blixard_backup
    backup_drill:
      redirect: blixard.core.blixard_backup_drill
    backup_info:
      redirect: blixard.core.blixard_backup_info
    backup_schedule:
      redirect: blixard.core.blixard_backup_schedule
    bmc:
      redirect: blixard.core.blixard_bmc
    cluster:
      redirect: blixard.core.blixard_cluster
    cluster_backup:
      redirect: blixard.core.blixard_cluster_backup
    cluster_info:
      redirect: blixard.core.blixard_cluster_info
    deleted_vm:
      redirect: blixard.core.blixard_deleted_vm
    deleted_vm_info:
      redirect: blixard.core.blixard_deleted_vm_info
    device_class:
      redirect: blixard.core.blixard_device_class
    device_info:
      redirect: blixard.core.blixard_device_info
    domain_info:
      redirect: blixard.core.blixard_domain_info
    ha:
      redirect: blixard.core.blixard_ha
    ha_info:
      redirect: blixard.core.blixard_ha_info
    image:
      redirect: blixard.core.blixard_image
    image_export:
      redirect: blixard.core.blixard_image_export
    image_info:
      redirect: blixard.core.blixard_image_info
    image_replica:
      redirect: blixard.core.blixard_image_replica
    maintenance_lock:
      redirect: blixard.core.blixard_maintenance_lock
    member:
      redirect: blixard.core.blixard_member
    network:
      redirect: blixard.core.blixard_network
    network_info:
      redirect: blixard.core.blixard_network_info
    node:
      redirect: blixard.core.blixard_node
    node_health_info:
      redirect: blixard.core.blixard_node_health_info
    node_info:
      redirect: blixard.core.blixard_node_info
    notification_target:
      redirect: blixard.core.blixard_notification_target
    old_disk:
      redirect: blixard.core.blixard_old_disk
    offsite_copy:
      redirect: blixard.core.blixard_offsite_copy
    operation:
      redirect: blixard.core.blixard_operation
    operation_info:
      redirect: blixard.core.blixard_operation_info
    unused_data:
      redirect: blixard.core.blixard_unused_data
    unused_data_info:
      redirect: blixard.core.blixard_unused_data_info
    pool_import:
      redirect: blixard.core.blixard_pool_import
    operation_wait:
      redirect: blixard.core.blixard_operation_wait
    policy:
      redirect: blixard.core.blixard_policy
    policy_info:
      redirect: blixard.core.blixard_policy_info
    pool:
      redirect: blixard.core.blixard_pool
    pool_accept_empty:
      redirect: blixard.core.blixard_pool_accept_empty
    pool_info:
      redirect: blixard.core.blixard_pool_info
    quota:
      redirect: blixard.core.blixard_quota
    quota_info:
      redirect: blixard.core.blixard_quota_info
    recovery_point_info:
      redirect: blixard.core.blixard_recovery_point_info
    restore_pause:
      redirect: blixard.core.blixard_restore_pause
    rolling_step:
      redirect: blixard.core.blixard_rolling_step
    security_group:
      redirect: blixard.core.blixard_security_group
    security_group_info:
      redirect: blixard.core.blixard_security_group_info
    support:
      redirect: blixard.core.blixard_support
    tenant_info:
      redirect: blixard.core.blixard_tenant_info
    token:
      redirect: blixard.core.blixard_token
    token_info:
      redirect: blixard.core.blixard_token_info
    vm:
      redirect: blixard.core.blixard_vm
    vm_adopt:
      redirect: blixard.core.blixard_vm_adopt
    vm_copy:
      redirect: blixard.core.blixard_vm_copy
    vm_exec:
      redirect: blixard.core.blixard_vm_exec
    vm_export:
      redirect: blixard.core.blixard_vm_export
    vm_import:
      redirect: blixard.core.blixard_vm_import
    vm_info:
      redirect: blixard.core.blixard_vm_info
    vm_migrate:
      redirect: blixard.core.blixard_vm_migrate
    vm_recover:
      redirect: blixard.core.blixard_vm_recover
    vm_live_copy:
      redirect: blixard.core.blixard_vm_live_copy
    vm_recreate_disk:
      redirect: blixard.core.blixard_vm_recreate_disk
    vm_retention:
      redirect: blixard.core.blixard_vm_retention
    vm_snapshot:
      redirect: blixard.core.blixard_vm_snapshot
    vms:
      redirect: blixard.core.blixard_vms
    volume:
      redirect: blixard.core.blixard_volume
    volume_info:
      redirect: blixard.core.blixard_volume_info
  action:
    audit_info:
      redirect: blixard.core.blixard_audit_info
    backup:
      redirect: blixard.core.blixard_backup
    backup_drill:
      redirect: blixard.core.blixard_backup_drill
    backup_info:
      redirect: blixard.core.blixard_backup_info
    backup_schedule:
      redirect: blixard.core.blixard_backup_schedule
    bmc:
      redirect: blixard.core.blixard_bmc
    cluster:
      redirect: blixard.core.blixard_cluster
    cluster_backup:
      redirect: blixard.core.blixard_cluster_backup
    cluster_info:
      redirect: blixard.core.blixard_cluster_info
    deleted_vm:
      redirect: blixard.core.blixard_deleted_vm
    deleted_vm_info:
      redirect: blixard.core.blixard_deleted_vm_info
    device_class:
      redirect: blixard.core.blixard_device_class
    device_info:
      redirect: blixard.core.blixard_device_info
    domain_info:
      redirect: blixard.core.blixard_domain_info
    ha:
      redirect: blixard.core.blixard_ha
    ha_info:
      redirect: blixard.core.blixard_ha_info
    image:
      redirect: blixard.core.blixard_image
    image_export:
      redirect: blixard.core.blixard_image_export
    image_info:
      redirect: blixard.core.blixard_image_info
    image_replica:
      redirect: blixard.core.blixard_image_replica
    maintenance_lock:
      redirect: blixard.core.blixard_maintenance_lock
    member:
      redirect: blixard.core.blixard_member
    network:
      redirect: blixard.core.blixard_network
    network_info:
      redirect: blixard.core.blixard_network_info
    node:
      redirect: blixard.core.blixard_node
    node_health_info:
      redirect: blixard.core.blixard_node_health_info
    node_info:
      redirect: blixard.core.blixard_node_info
    notification_target:
      redirect: blixard.core.blixard_notification_target
    old_disk:
      redirect: blixard.core.blixard_old_disk
    offsite_copy:
      redirect: blixard.core.blixard_offsite_copy
    operation:
      redirect: blixard.core.blixard_operation
    operation_info:
      redirect: blixard.core.blixard_operation_info
    unused_data:
      redirect: blixard.core.blixard_unused_data
    unused_data_info:
      redirect: blixard.core.blixard_unused_data_info
    pool_import:
      redirect: blixard.core.blixard_pool_import
    operation_wait:
      redirect: blixard.core.blixard_operation_wait
    policy:
      redirect: blixard.core.blixard_policy
    policy_info:
      redirect: blixard.core.blixard_policy_info
    pool:
      redirect: blixard.core.blixard_pool
    pool_accept_empty:
      redirect: blixard.core.blixard_pool_accept_empty
    pool_info:
      redirect: blixard.core.blixard_pool_info
    quota:
      redirect: blixard.core.blixard_quota
    quota_info:
      redirect: blixard.core.blixard_quota_info
    recovery_point_info:
      redirect: blixard.core.blixard_recovery_point_info
    restore_pause:
      redirect: blixard.core.blixard_restore_pause
    rolling_step:
      redirect: blixard.core.blixard_rolling_step
    security_group:
      redirect: blixard.core.blixard_security_group
    security_group_info:
      redirect: blixard.core.blixard_security_group_info
    support:
      redirect: blixard.core.blixard_support
    tenant_info:
      redirect: blixard.core.blixard_tenant_info
    token:
      redirect: blixard.core.blixard_token
    token_info:
      redirect: blixard.core.blixard_token_info
    vm:
      redirect: blixard.core.blixard_vm
    vm_adopt:
      redirect: blixard.core.blixard_vm_adopt
    vm_copy:
      redirect: blixard.core.blixard_vm_copy
    vm_exec:
      redirect: blixard.core.blixard_vm_exec
    vm_export:
      redirect: blixard.core.blixard_vm_export
    vm_import:
      redirect: blixard.core.blixard_vm_import
    vm_info:
      redirect: blixard.core.blixard_vm_info
    vm_migrate:
      redirect: blixard.core.blixard_vm_migrate
    vm_recover:
      redirect: blixard.core.blixard_vm_recover
    vm_live_copy:
      redirect: blixard.core.blixard_vm_live_copy
    vm_recreate_disk:
      redirect: blixard.core.blixard_vm_recreate_disk
    vm_retention:
      redirect: blixard.core.blixard_vm_retention
    vm_snapshot:
      redirect: blixard.core.blixard_vm_snapshot
    vms:
      redirect: blixard.core.blixard_vms
    volume:
      redirect: blixard.core.blixard_volume
    volume_info:
      redirect: blixard.core.blixard_volume_info
