// The options of one volume of a VM: its pool, its I/O limits, and whether backups and replicas include it.

import { Checkbox, NumberField } from "../../components/index.js";
import { mib, number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { PoolField } from "../pools/pool-field.js";

/** @typedef {Schema<"DiskSpec">} Disk */

/**
 * An option at its default is left undefined, because a cluster with an unfinished upgrade refuses the fields.
 * @param {{disk: Disk, name: string, onChange: (disk: Disk) => void}} props
 */
export function DiskOptions({ disk, name, onChange }) {
  /** @type {(field: "limit_mib_per_second" | "limit_iops", label: string, unit: string) => Children} */
  const limit = (field, label, unit) => html`
    <${NumberField} label=${label} name="${name}.${field}" unit=${unit} placeholder="None" value=${disk[field] ?? null}
      onChange=${(/** @type {number | null} */ value) => onChange({ ...disk, [field]: value || undefined })} />
  `;
  /** @type {(field: "backup" | "replicate", label: string, hint: string) => Children} */
  const inclusion = (field, label, hint) => html`
    <div class="vm-row-checkbox">
      <${Checkbox} label=${label} name="${name}.${field}" value=${disk[field] !== false}
        hint=${disk[field] === false ? hint : undefined}
        onChange=${(/** @type {boolean} */ value) => onChange({ ...disk, [field]: value ? undefined : false })} />
    </div>
  `;
  return html`
    <${PoolField} label="Volume's pool" name="${name}.pool" automatic="Unchanged, or as root disk" value=${disk.pool ?? ""}
      onChange=${(/** @type {string} */ pool) => onChange({ ...disk, pool: pool || undefined })} />
    ${limit("limit_mib_per_second", "Own rate limit", "MiB/s")}
    ${limit("limit_iops", "Own IOPS limit", "IOPS")}
    ${inclusion("backup", "Include in backups", "A restore does not bring the data back.")}
    ${inclusion("replicate", "Include in replicas", "After a failover, the volume is blank.")}
  `;
}

/**
 * Returns the options that differ from their defaults, as phrases.
 * @param {Partial<Disk>} disk
 */
export function describeDiskOptions({ backup, replicate, limit_mib_per_second, limit_iops }) {
  return [
    backup === false && "not backed up",
    replicate === false && "not replicated",
    limit_mib_per_second && `at most ${mib(limit_mib_per_second)}/s`,
    limit_iops && `at most ${number(limit_iops)} IOPS`,
  ].filter(Boolean);
}
