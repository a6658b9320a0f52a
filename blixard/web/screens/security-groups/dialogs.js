// The dialogs that create, change and delete a security group.

import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { ChangeDialog, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { loadStyles } from "../../lib/styles.js";
import { TenantField } from "../access/tenant-field.js";
import { ParsedField, Rows } from "../vm/form-fields.js";
import { parseList } from "../vm/form-request.js";

await loadStyles(new URL("../vm/vm.css", import.meta.url));

/** @typedef {Schema<"SecurityGroupSpec">} Spec */
/** @typedef {Schema<"SecurityRule">} Rule */

export const SET = "SecurityGroupService/SetSecurityGroup";
export const DELETE = "SecurityGroupService/DeleteSecurityGroup";

/** @type {Spec} */
const BLANK = { name: "", description: "", ingress: [], egress: [] };
/** @type {Rule} */
const BLANK_RULE = { protocol: "tcp", ports: "", address: "", label: "" };
/** @type {(keyof Spec)[]} */
const FIELDS = ["description", "ingress", "egress", "allowed_addresses"];
const PROTOCOLS = [
  ...["tcp", "udp", "icmp"].map((value) => ({ value, label: value.toUpperCase() })),
  { value: "any", label: "Any" },
  ...["vrrp", "gre", "esp", "ospf", "sctp"].map((value) => ({ value, label: value.toUpperCase() })),
];
/** Stands for a protocol number that is not typed yet. The API refuses 0, whereas "" would allow all protocols. */
const NO_NUMBER = "0";
const SERVICES = ["ssh", "http", "https", "dns", "smtp", "ntp", "rdp", "mysql", "postgresql"];

/**
 * Returns the request that turns `old` into `spec`. Only changed fields are sent, so that a concurrent change stays.
 * @param {Spec} spec
 * @param {string} tenant
 * @param {Spec} [old]
 */
function requestFor(spec, tenant, old) {
  if (!old) return spec.name ? { spec, tenant, create_only: true } : null;
  const changed = FIELDS.filter((field) => JSON.stringify(spec[field]) !== JSON.stringify(old[field]));
  return changed.length ? { spec, update_mask: changed } : null;
}

/** @param {{direction: string, rules: Rule[], groups: string[], onChange: (rules: Rule[]) => void}} props */
function RuleRows({ direction, rules, groups, onChange }) {
  /** @type {(rule: Rule, index: number, change: (rule: Rule) => void) => Children} */
  const fields = (rule, index, change) => {
    /** @param {keyof Rule} field */
    const bind = (field) => ({
      name: `spec.${direction}[${index}].${field}`,
      value: rule[field] ?? "",
      onChange: (/** @type {string} */ value) => change({ ...rule, [field]: value }),
    });
    const protocol = bind("protocol");
    const isNamed = PROTOCOLS.some(({ value }) => value === rule.protocol);
    const number = html`<${TextField} label="Protocol number" name=${protocol.name} required placeholder="1 to 255"
      value=${rule.protocol === NO_NUMBER ? "" : rule.protocol}
      onChange=${(/** @type {string} */ value) => protocol.onChange(value || NO_NUMBER)} />`;
    return html`
      <${SelectField} label="Protocol" options=${[...PROTOCOLS, { value: NO_NUMBER, label: "Other" }]} ...${protocol}
        ...${!isNamed && { name: undefined, value: NO_NUMBER }} />
      ${!isNamed && number}
      <${TextField} label="Ports or services" placeholder="All" suggestions=${SERVICES} ...${bind("ports")} />
      <${TextField} label="Address or subnet" placeholder="All" ...${bind("address")} />
      <${TextField} label="VM label" placeholder="KEY=VALUE" ...${bind("label")} />
      <${TextField} label="VMs in group" suggestions=${groups} ...${bind("group")} />
      <${TextField} label="Rule description" ...${bind("description")} />
    `;
  };
  return html`<${Rows} noun="${direction} rule" items=${rules} blank=${BLANK_RULE} onChange=${onChange}>${fields}<//>`;
}

/** @param {{base?: {spec: Spec, revision: number}, onClose: () => void}} props Without `base`, the dialog creates a group. */
export function SecurityGroupDialog({ base, onClose }) {
  const old = base?.spec;
  const [spec, setSpec] = useState(old ?? BLANK);
  const [tenant, setTenant] = useState("");
  const listed = useCall("SecurityGroupService/ListSecurityGroups", {}).data?.groups ?? [];
  const owner = listed.find((group) => group.spec.name === old?.name)?.tenant ?? tenant;
  const groups = listed.filter((group) => !owner || group.tenant === owner).map((group) => group.spec.name);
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
    <${RuleRows} direction="ingress" rules=${spec.ingress} groups=${groups} onChange=${setter("ingress")} />
    <p class="small muted">A VM may open any connection, unless one of its groups has an egress rule.</p>
    <${RuleRows} direction="egress" rules=${spec.egress} groups=${groups} onChange=${setter("egress")} />
    <${ParsedField} label="Allowed addresses" name="spec.allowed_addresses" parse=${parseList}
      hint="Further IPv4 addresses or subnets that the VMs may use, such as a floating address. Separate them with commas."
      initial=${spec.allowed_addresses?.join(", ") ?? ""} onChange=${setter("allowed_addresses")} />
  <//>`;
}

/** @param {{name: string, onClose: () => void}} props */
export function DeleteDialog({ name, onClose }) {
  return html`<${ChangeDialog} kind="security-group.delete" title=${`Delete ${name}`} confirm="Delete" danger dryRun
    method=${DELETE} request=${{ name }} success=${`Deleted the security group ${name}`} onClose=${onClose} />`;
}
