// The sections that the form for a new VM and the form for an existing VM have in common.

import { useCall } from "../../api/hooks.js";
import { VM_FIELDS } from "../../api/vm-fields.js";
import { Card, Checkbox, NumberField, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { parsePairs } from "../../lib/parse.js";
import { useNodes } from "../../store/cluster.js";
import { PoolField } from "../pools/pool-field.js";
import { BootOrderField, CpuModelField, DiscField } from "./boot-fields.js";
import { NicRows, ParsedField, SecurityGroupsField, SizeField, VolumeRows } from "./form-fields.js";
import { formatPairs, parseList } from "./form-request.js";

/** @import { VmField } from "../../api/vm-fields.js" */
/** @import { Draft } from "./form-request.js" */

/**
 * @typedef {object} SectionProps
 * @property {Draft} draft
 * @property {(changes: Draft) => void} set
 * @property {Draft} [defaults] For a new VM: the values that the cluster would choose for the undefined fields.
 * @property {boolean} [isNew]
 * @property {boolean} [installs] The new VM has no image. The General section then has its discs and its disk size.
 * @property {Children} [children] Fields that only one of the forms has.
 */

const BUILT_IN_NETWORKS = ["user", "nat"];
const HARDWARE_REVISIONS = [
  { value: "1", label: "1: multiqueue interfaces and free page reporting" },
  { value: "0", label: "0: the hardware of versions before 0.16.0" },
];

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
 * @param {keyof Draft} field
 * @param {string} label
 */
export function choiceField(props, field, label) {
  return html`<${SelectField} label=${label} options=${VM_FIELDS[field].choices} ...${bind(props, field, VM_FIELDS[field].empty)} />`;
}

/**
 * @param {SectionProps} props
 * @param {VmField} field
 */
function plainControl(props, { name, type, kind, group, label, unit, empty }) {
  const bound = { label, ...bind(props, name, empty) };
  if (type === "choice") return choiceField(props, name, label);
  if (type === "boolean") return html`<${Checkbox} ...${bound} />`;
  if (kind === "notes") {
    const trim = (/** @type {string} */ text) => text.trim();
    return html`<${ParsedField} rows="3" initial=${bound.value} parse=${trim} ...${bound} />`;
  }
  if (type === "string") return html`<${TextField} ...${bound} />`;
  if (type === "name_list") {
    const { value, ...rest } = bound;
    const initial = /** @type {string[]} */ (value).join(", ");
    return html`<${ParsedField} hint="Separate the entries with commas." initial=${initial} parse=${parseList} ...${rest} />`;
  }
  // The API writes an empty number as 0.
  return html`
    <${NumberField}
      ...${bound}
      unit=${unit}
      step=${type === "number" ? "any" : 1}
      placeholder=${group === "io_limits" || name === "cpu_limit" ? "No limit" : "Default"}
      value=${props.draft[name] || null}
      onChange=${(/** @type {number | null} */ value) => bound.onChange(value ?? 0)}
    />
  `;
}

/**
 * Returns the controls for the settings of some groups that declare a label, with one row for each type.
 * @param {SectionProps} props
 * @param {string[]} groups
 */
export function plainRows(props, ...groups) {
  const fields = groups
    .flatMap((group) => Object.values(VM_FIELDS).filter((field) => field.group === group))
    .filter(({ label, changeable }) => label && (changeable || props.isNew));
  return [...new Set(fields.map(({ type }) => type))].map((type) => {
    const controls = fields.filter((field) => field.type === type).map((field) => plainControl(props, field));
    return html`<div class="form-row">${controls}</div>`;
  });
}

/**
 * @param {Schema<"Image">[]} images
 * @param {string} [owner] The VM's tenant. The images of other tenants are then named with their tenant.
 */
export function imageReferences(images, owner) {
  return images.map(({ name, version, tenant }) => {
    const isForeign = owner && tenant !== owner && tenant !== "shared";
    return `${isForeign ? `${tenant}/` : ""}${name}:${version}`;
  });
}

/** @param {SectionProps} props */
export function NotesSection(props) {
  const { draft, set } = props;
  return html`
    <${Card} title="Description and labels">
      <div class="stack">
        ${plainRows(props, "identity")}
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

/** @param {SectionProps} props */
export function ResourcesSection(props) {
  const { draft, set, defaults } = props;
  const volumes = useCall("VolumeService/ListVolumes", {}).data?.volumes ?? [];
  const placeholder = props.isNew ? "Automatic" : "Unchanged";
  const sizeField = (/** @type {"memory_mib" | "disk_mib"} */ field, /** @type {string} */ label) =>
    html`<${SizeField} label=${label} placeholder=${placeholder} defaultMib=${defaults?.[field]} ...${bind({ draft, set }, field)} />`;
  return html`
    <${Card} title="CPU, memory and disks">
      <div class="stack">
        <div class="form-row">
          <${NumberField}
            label="vCPUs"
            name="spec.vcpus"
            min="1"
            placeholder=${defaults?.vcpus ?? placeholder}
            value=${draft.vcpus ?? null}
            onChange=${(/** @type {number | null} */ vcpus) => set({ vcpus: vcpus ?? undefined })}
          />
          ${sizeField("memory_mib", "Memory")}${!props.installs && sizeField("disk_mib", "Root disk")}
        </div>
        <${PoolField} hint="For the root disk and new volumes. A change moves the root disk." ...${bind(props, "pool", "")} />
        <${VolumeRows}
          disks=${draft.disks ?? []}
          volumes=${volumes}
          onChange=${(/** @type {Schema<"DiskSpec">[]} */ disks) => set({ disks })}
        />
      </div>
    <//>
  `;
}

/** @param {SectionProps & {tenant: string}} props A new VM has at least one interface. */
export function NetworkSection(props) {
  const { draft, set, tenant, isNew = false } = props;
  const networks = [...useNodes().values()].flatMap((node) => node.networks);
  return html`
    <${Card} title="Network" subtitle="“user” is outbound only. On “nat”, VMs and their host also reach each other.">
      <div class="stack">
        <${NicRows}
          nics=${draft.nics ?? [{ network: "user" }]}
          keepOne=${isNew}
          networks=${[...BUILT_IN_NETWORKS, ...networks]}
          onChange=${(/** @type {Schema<"NicSpec">[]} */ nics) => set({ nics })}
        />
        <${SecurityGroupsField} tenant=${tenant} ...${bind({ draft, set }, "security_groups", [])} />
        ${plainRows(props, "network")}
        ${!isNew && draft.nics?.some((nic) => nic.static_addresses?.length) && plainRows(props, "first_boot")}
      </div>
    <//>
  `;
}

/** @param {SectionProps} props */
export function IoLimitsSection(props) {
  return html`
    <${Card} title="I/O limits" subtitle="The disk limits apply to all disks together. The network limit applies to each interface, and is not available on “user”.">
      <div class="stack">${plainRows(props, "io_limits")}</div>
    <//>
  `;
}

/** @param {SectionProps} props */
export function PlacementSection(props) {
  const { set, children } = props;
  const { placement } = props.draft;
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
        ${plainRows(props, "placement")}
      </div>
    <//>
  `;
}

/** @param {SectionProps & {images: Schema<"Image">[]}} props */
export function HardwareSection(props) {
  const { draft, set, images } = props;
  const revision = bind(props, "hardware_revision", 0);
  return html`
    <${Card} title="Hardware and start">
      <div class="stack">
        <${SizeField}
          label="Maximum memory"
          name="spec.max_memory_mib"
          placeholder="Same as the memory"
          hint="A running VM's memory can grow to this size without a restart."
          value=${draft.max_memory_mib}
          onChange=${(max_memory_mib = 0) => set({ max_memory_mib })}
        />
        <${CpuModelField} ...${bind(props, "cpu_model", "")} />
        ${plainRows(props, "cpu_and_memory", "storage")}
        ${
          !props.installs &&
          html`<div class="form-row">
            <${DiscField} label="CD-ROM" images=${images} ...${bind(props, "cdrom", "")} />
            <${DiscField} label="Drivers disc" images=${images} ...${bind(props, "drivers", "")} />
          </div>`
        }
        <${BootOrderField} ...${bind(props, "boot_order", [])} />
        ${plainRows(props, "hardware")}
        <${SelectField}
          label="Hardware revision"
          options=${props.isNew ? [{ value: "", label: "Newest" }, ...HARDWARE_REVISIONS] : HARDWARE_REVISIONS}
          name=${revision.name}
          value=${String(props.isNew ? (props.draft.hardware_revision ?? "") : revision.value)}
          onChange=${(/** @type {string} */ value) => revision.onChange(value ? Number(value) : undefined)}
        />
        ${plainRows(props, "start", "ha", "replication")}
        ${props.children}
      </div>
    <//>
  `;
}
