// The sections that the form for a new VM and the form for an existing VM have in common.

import { useCall } from "../../api/hooks.js";
import { Card, Checkbox, NumberField, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { parsePairs } from "../../lib/parse.js";
import { useNodes } from "../../store/cluster.js";
import { PoolField } from "../pools/pool-field.js";
import { CHOICES } from "./choices.js";
import { NicRows, ParsedField, SizeField, VolumeRows } from "./form-fields.js";
import { formatPairs, parseList } from "./form-request.js";

/** @import { Draft } from "./form-request.js" */

/**
 * @typedef {object} SectionProps
 * @property {Draft} draft
 * @property {(changes: Draft) => void} set
 * @property {Draft} [defaults] For a new VM: the values that the cluster would choose for the undefined fields.
 * @property {Children} [children] Fields that only one of the forms has.
 */

const BUILT_IN_NETWORKS = ["user", "nat"];

/**
 * Returns the properties that connect a field to the draft.
 * @param {SectionProps} props
 * @param {keyof Draft} field
 * @param {unknown} [fallback] The value to show if neither the draft nor the defaults have one.
 */
export function bind({ draft, set, defaults }, field, fallback) {
  return {
    name: `spec.${field}`,
    value: draft[field] ?? defaults?.[field] ?? fallback,
    onChange: (/** @type {unknown} */ value) => set({ [field]: value }),
  };
}

/**
 * @param {SectionProps} props
 * @param {keyof typeof CHOICES} field
 * @param {string} label
 */
export function choiceField(props, field, label) {
  return html`<${SelectField} label=${label} options=${CHOICES[field]} ...${bind(props, field, CHOICES[field][0].value)} />`;
}

/** @param {Schema<"Image">[]} images */
export function imageReferences(images) {
  return images.map(({ name, version }) => `${name}:${version}`);
}

/** @param {SectionProps} props */
export function GeneralSection(props) {
  const { draft, set, children } = props;
  return html`
    <${Card} title="General">
      <div class="stack">
        ${children}
        <${TextField} label="Description" ...${bind(props, "description", "")} />
        <${ParsedField}
          label="Labels"
          name="spec.labels"
          rows="2"
          mono
          hint="One KEY=VALUE per line."
          initial=${formatPairs(draft.labels)}
          parse=${parsePairs}
          invalid="Write one KEY=VALUE per line, and each key only once."
          onChange=${(/** @type {Record<string, string>} */ labels) => set({ labels })}
        />
      </div>
    <//>
  `;
}

/** @param {SectionProps & {images: Schema<"Image">[], isNew?: boolean}} props A new VM has at least one interface. */
export function ResourcesSection(props) {
  const { draft, set, defaults, images, isNew = false } = props;
  const volumes = useCall("VolumeService/ListVolumes", {}).data?.volumes ?? [];
  const networks = [...useNodes().values()].flatMap((node) => node.networks);
  const discs = imageReferences(images.filter(({ format }) => format === "raw"));
  const sizeField = (/** @type {"memory_mib" | "disk_mib"} */ field, /** @type {string} */ label) =>
    html`<${SizeField} label=${label} placeholder="Default" ...${bind({ draft, set }, field)} />`;
  return html`
    <${Card} title="CPU, memory and disks">
      <div class="stack">
        <div class="form-row">
          <${NumberField}
            label="vCPUs"
            name="spec.vcpus"
            min="1"
            placeholder=${defaults?.vcpus ?? "Default"}
            value=${draft.vcpus ?? null}
            onChange=${(/** @type {number | null} */ vcpus) => set({ vcpus: vcpus ?? undefined })}
          />
          ${sizeField("memory_mib", "Memory")}${sizeField("disk_mib", "Root disk")}
        </div>
        <${PoolField} hint="For the root disk and new volumes. A change moves the root disk." ...${bind(props, "pool", "")} />
        <${SelectField}
          label="CD-ROM"
          options=${[{ value: "", label: "Empty" }, ...new Set([...discs, draft.cdrom].filter(Boolean))]}
          ...${bind(props, "cdrom", "")}
        />
        <${VolumeRows}
          disks=${draft.disks ?? []}
          volumes=${volumes.filter((volume) => !volume.attached_to).map((volume) => volume.name)}
          onChange=${(/** @type {Schema<"DiskSpec">[]} */ disks) => set({ disks })}
        />
      </div>
    <//>
    <${Card} title="Network" subtitle="“user” is outbound only. On “nat”, VMs and their host also reach each other.">
      <div class="stack">
        <${NicRows}
          nics=${draft.nics ?? [{ network: "user" }]}
          keepOne=${isNew}
          networks=${[...BUILT_IN_NETWORKS, ...networks]}
          onChange=${(/** @type {Schema<"NicSpec">[]} */ nics) => set({ nics })}
        />
        <${ParsedField}
          label="Security groups"
          name="spec.security_groups"
          hint="Separate the names with commas. A VM without groups is not filtered. Not available on “user”."
          initial=${draft.security_groups?.join(", ") ?? ""}
          parse=${parseList}
          onChange=${(/** @type {string[]} */ security_groups) => set({ security_groups })}
        />
      </div>
    <//>
  `;
}

/** @param {SectionProps} props An empty field means no limit, which the API writes as 0. */
export function IoLimitsSection({ draft, set }) {
  /**
   * @param {"disk_limit_mib_per_second" | "disk_limit_iops" | "network_limit_mbit_per_second"} field
   * @param {string} label
   * @param {string} unit
   */
  const limit = (field, label, unit) => html`
    <${NumberField}
      label=${label}
      name="spec.${field}"
      unit=${unit}
      min="0"
      placeholder="No limit"
      value=${draft[field] || null}
      onChange=${(/** @type {number | null} */ value) => set({ [field]: value ?? 0 })}
    />
  `;
  return html`
    <${Card} title="I/O limits" subtitle="All disks share the disk limits. The network limit applies to each interface, and is not available on “user”.">
      <div class="form-row">
        ${limit("disk_limit_mib_per_second", "Disk rate", "MiB/s")}
        ${limit("disk_limit_iops", "Disk operations", "IOPS")}
        ${limit("network_limit_mbit_per_second", "Network rate", "Mbit/s")}
      </div>
    <//>
  `;
}

/** @param {SectionProps} props */
export function PlacementSection({ draft: { placement }, set, children }) {
  /** @type {(rule: "apart" | "together", label: string, hint: string) => Children} */
  const groups = (rule, label, hint) => html`
    <${ParsedField}
      label=${label}
      name="spec.placement.${rule}"
      hint=${hint}
      initial=${placement?.[rule]?.join(", ") ?? ""}
      parse=${parseList}
      onChange=${(/** @type {string[]} */ names) => set({ placement: { ...placement, [rule]: names } })}
    />
  `;
  return html`
    <${Card} title="Placement">
      <div class="stack">
        ${children}
        <div class="form-row">
          ${groups("apart", "Anti-affinity groups", "VMs in a group never share a host.")}
          ${groups("together", "Affinity groups", "VMs in a group share one host.")}
        </div>
      </div>
    <//>
  `;
}

/** @param {SectionProps} props */
export function HardwareSection(props) {
  return html`
    <${Card} title="Hardware and start">
      <div class="stack">
        <div class="form-row">
          ${choiceField(props, "graphics", "Display")}${choiceField(props, "firmware", "Firmware")}
          ${choiceField(props, "disk_bus", "Disk bus")}${choiceField(props, "nic_model", "Network card")}
        </div>
        <div class="form-row">
          <${Checkbox} label="Secure boot" ...${bind(props, "secure_boot", false)} />
          <${Checkbox} label="TPM 2.0" ...${bind(props, "tpm", false)} />
        </div>
        <div class="form-row">
          ${choiceField(props, "autostart", "After a host boot")}${choiceField(props, "on_crash", "After a crash")}
        </div>
        ${props.children}
      </div>
    <//>
  `;
}
