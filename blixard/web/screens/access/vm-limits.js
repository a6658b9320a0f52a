// The part of a quota that sets the default and the highest settings of each VM.

import { LIMITED_SETTINGS } from "../../api/vm-limits.js";
import { NumberField } from "../../components/index.js";
import { html } from "../../lib/html.js";

const SETTING_ROWS = LIMITED_SETTINGS.map(({ name, label, unit, type }) => {
  const step = type === "number" ? "any" : 1;
  const unset = "Not set";
  return [
    { key: `default_${name}`, label: `${label}, default`, unit, step, unset },
    { key: `max_${name}`, label: `${label}, maximum`, unit, step, unset },
  ];
});
const DEDICATED = { key: "dedicated_cpus", label: "Dedicated CPUs of all VMs", unit: "", step: 1, unset: "None" };
const ROWS = [...SETTING_ROWS, [DEDICATED]];

/** @param {Record<string, number>} limits */
export function describeVmLimits(limits) {
  return ROWS.flat()
    .filter(({ key }) => limits[key])
    .map(({ key, label, unit }) => `${`${label}: ${limits[key]} ${unit}`.trim()}\n`)
    .join("");
}

/** @param {{limits: Record<string, number>, onChange: (changed: Record<string, number>) => void}} props */
export function VmLimitFields({ limits, onChange }) {
  /** @param {(typeof ROWS)[number][number]} setting */
  const field = ({ key, label, unit, step, unset }) =>
    html`<${NumberField} label=${label} name=${`vm_limits.${key}`} unit=${unit} min=${0} step=${step} placeholder=${unset}
      value=${limits[key] || null} onChange=${(/** @type {number | null} */ value) => onChange({ [key]: value ?? 0 })} />`;
  return html`<details>
    <summary>CPU and I/O of each VM</summary>
    <div class="stack">${ROWS.map((row) => html`<div class="form-row">${row.map(field)}</div>`)}</div>
  </details>`;
}
