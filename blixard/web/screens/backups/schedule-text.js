// Describes the parts of a backup schedule in words.
import { capitalize, duration } from "../../lib/format.js";

/** @typedef {Schema<"BackupScheduleSpec">} Spec */

/** @type {(keyof Schema<"Retention">)[]} */
export const RETENTION_RULES = ["last", "daily", "weekly", "monthly", "yearly"];

/** @param {Spec["labels"]} labels */
export function labelList(labels) {
  return Object.entries(labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(", ");
}

/** @param {Spec} spec */
export function describeSelection(spec) {
  if (spec.all_vms) return "All VMs";
  return spec.vms.length ? spec.vms.join(", ") : `VMs with ${labelList(spec.labels)}`;
}

/** @param {Spec} spec */
export function describeTimes(spec) {
  if (spec.every_seconds) return `Every ${duration(spec.every_seconds)}`;
  const days = spec.weekdays.length ? spec.weekdays.map(capitalize).join(", ") : "Daily";
  return `${days} at ${spec.at.join(", ")} (${spec.time_zone || "UTC"})`;
}

/** @param {Pick<Spec, "keep">} spec */
export function describeRetention({ keep }) {
  const rules = RETENTION_RULES.filter((rule) => keep[rule]);
  return (
    rules.map((rule) => (rule === "last" ? `last ${keep.last}` : `${keep[rule]} ${rule}`)).join(", ") || "All backups"
  );
}
