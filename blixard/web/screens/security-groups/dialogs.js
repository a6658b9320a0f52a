// The dialogs that create, change and delete a security group.

import { useState } from "preact/hooks";
import { ChangeDialog, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { loadStyles } from "../../lib/styles.js";
import { TenantField } from "../access/tenant-field.js";
import { Rows } from "../vm/form-fields.js";

await loadStyles(new URL("../vm/vm.css", import.meta.url));

/** @typedef {Schema<"SecurityGroupSpec">} Spec */
/** @typedef {Schema<"SecurityRule">} Rule */

export const SET = "SecurityGroupService/SetSecurityGroup";
export const DELETE = "SecurityGroupService/DeleteSecurityGroup";

/** @type {Spec} */
const BLANK = { name: "", description: "", ingress: [], egress: [] };
/** @type {Rule} */
const BLANK_RULE = { protocol: "tcp", ports: "", address: "", label: "" };
const PROTOCOLS = [
  { value: "tcp", label: "TCP" },
  { value: "udp", label: "UDP" },
  { value: "icmp", label: "ICMP" },
  { value: "any", label: "Any" },
];

/**
 * Returns the request that turns `old` into `spec`. Only changed fields are sent, so that a concurrent change stays.
 * @param {Spec} spec
 * @param {string} tenant
 * @param {Spec} [old]
 */
function requestFor(spec, tenant, old) {
  if (!old) return spec.name ? { spec, tenant, create_only: true } : null;
  const fields = /** @type {(keyof Spec)[]} */ (Object.keys(BLANK));
  const changed = fields.filter((field) => JSON.stringify(spec[field]) !== JSON.stringify(old[field]));
  return changed.length ? { spec, update_mask: changed } : null;
}

/** @param {{direction: string, rules: Rule[], onChange: (rules: Rule[]) => void}} props */
function RuleRows({ direction, rules, onChange }) {
  /** @type {(rule: Rule, index: number, change: (rule: Rule) => void) => Children} */
  const fields = (rule, index, change) => {
    /** @param {keyof Rule} field */
    const bind = (field) => ({
      name: `spec.${direction}[${index}].${field}`,
      value: rule[field],
      onChange: (/** @type {string} */ value) => change({ ...rule, [field]: value }),
    });
    return html`
      <${SelectField} label="Protocol" options=${PROTOCOLS} ...${bind("protocol")} />
      <${TextField} label="Ports" placeholder="All" ...${bind("ports")} />
      <${TextField} label="Address or subnet" placeholder="All" ...${bind("address")} />
      <${TextField} label="VM label" placeholder="KEY=VALUE" ...${bind("label")} />
    `;
  };
  return html`<${Rows} noun="${direction} rule" items=${rules} blank=${BLANK_RULE} onChange=${onChange}>${fields}<//>`;
}

/** @param {{base?: {spec: Spec, revision: number}, onClose: () => void}} props Without `base`, the dialog creates a group. */
export function SecurityGroupDialog({ base, onClose }) {
  const old = base?.spec;
  const [spec, setSpec] = useState(old ?? BLANK);
  const [tenant, setTenant] = useState("");
  /** @param {keyof Spec} field */
  const setter = (field) => (/** @type {unknown} */ value) => setSpec((current) => ({ ...current, [field]: value }));
  const identity = html`<div class="form-row">
    <${TextField} label="Name" name="spec.name" required value=${spec.name} onChange=${setter("name")} />
    <${TenantField} value=${tenant} onChange=${setTenant} />
  </div>`;
  return html`<${ChangeDialog} kind="security-group.set" title=${old ? `Edit ${old.name}` : "Create a security group"}
    confirm=${old ? "Save" : "Create"} dryRun method=${SET} request=${requestFor(spec, tenant, old)}
    base=${base} success=${`${old ? "Changed" : "Created"} the security group ${spec.name}`} onClose=${onClose}>
    ${!old && identity}
    <${TextField} label="Description" name="spec.description" value=${spec.description} onChange=${setter("description")} />
    <p class="small muted">A VM accepts only the connections that an ingress rule allows.</p>
    <${RuleRows} direction="ingress" rules=${spec.ingress} onChange=${setter("ingress")} />
    <p class="small muted">A VM may open any connection, unless one of its groups has an egress rule.</p>
    <${RuleRows} direction="egress" rules=${spec.egress} onChange=${setter("egress")} />
  <//>`;
}

/** @param {{name: string, onClose: () => void}} props */
export function DeleteDialog({ name, onClose }) {
  return html`<${ChangeDialog} kind="security-group.delete" title=${`Delete ${name}`} confirm="Delete" danger dryRun
    method=${DELETE} request=${{ name }} success=${`Deleted the security group ${name}`} onClose=${onClose} />`;
}
