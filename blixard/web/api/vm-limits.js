import { VM_FIELDS } from "./vm-fields.js";

/** The settings of a VM for which a quota can set a default and a maximum. */
export const LIMITED_SETTINGS = [
  VM_FIELDS.cpu_weight,
  VM_FIELDS.cpu_limit,
  VM_FIELDS.disk_limit_mib_per_second,
  VM_FIELDS.disk_limit_iops,
  VM_FIELDS.network_limit_mbit_per_second,
];
