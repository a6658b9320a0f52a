// Security groups: the rules that filter the traffic of VMs.
import { useCall } from "../../api/hooks.js";
import { Button, Card, Empty, Loaded, Menu, openDialog, Page, Table, VmCount } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { DELETE, DeleteDialog, SET, SecurityGroupDialog } from "./dialogs.js";

/** @typedef {Schema<"SecurityGroup">} Group */

/**
 * @param {Schema<"SecurityRule">[]} rules
 * @param {string} preposition
 * @param {string} withoutRules
 */
function describe(rules, preposition, withoutRules) {
  if (rules.length === 0) return html`<span class="muted">${withoutRules}</span>`;
  return rules.map(({ protocol, ports, address, label, group, description }) => {
    const peer = address || label || (group && `group ${group}`);
    const words = [Number(protocol) && "protocol", protocol, ports, peer && `${preposition} ${peer}`];
    return html`<div>${words.filter(Boolean).join(" ")} ${description && html`<span class="muted">(${description})</span>`}</div>`;
  });
}

/** @type {Column<Group>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Group",
    sort: ({ spec }) => spec.name,
    cell: ({ spec }) => html`<strong>${spec.name}</strong>`,
  },
  { id: "ingress", label: "Ingress", cell: ({ spec }) => describe(spec.ingress, "from", "Nothing allowed") },
  { id: "egress", label: "Egress", wide: true, cell: ({ spec }) => describe(spec.egress, "to", "Not restricted") },
  { id: "addresses", label: "Allowed addresses", wide: true, cell: ({ spec }) => spec.allowed_addresses?.join(", ") },
  { id: "tenant", label: "Tenant", wide: true, sort: ({ tenant }) => tenant, cell: ({ tenant }) => tenant },
  {
    id: "vms",
    label: "VMs",
    wide: true,
    sort: ({ vms }) => vms,
    cell: ({ spec, vms }) => html`<${VmCount} value=${vms} filter="security-group:${spec.name}" />`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ spec, revision }) =>
      html`<${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${[
        {
          label: "Edit",
          icon: "edit",
          needs: SET,
          onSelect: () => openDialog(SecurityGroupDialog, { base: { spec, revision } }),
        },
        {
          label: "Delete",
          icon: "delete",
          needs: DELETE,
          danger: true,
          onSelect: () => openDialog(DeleteDialog, { name: spec.name }),
        },
      ]} />`,
  },
];

export default function SecurityGroups() {
  const refresh = useChanges("security_groups");
  const result = useCall("SecurityGroupService/ListSecurityGroups", {}, { every: 30_000, refresh });
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(SecurityGroupDialog, {})}>
    Create security group
  <//>`;
  const empty = html`<${Empty} icon="lock" title="No security groups">A security group filters the traffic of its VMs by port, address and label.<//>`;
  return html`<${Page} title="Security groups" actions=${create} subtitle="Edit a VM to put the VM into a group.">
    <${Card} flush>
      <${Loaded} result=${result}>
        ${() => html`<${Table} label="Security groups" columns=${COLUMNS} rows=${result.data?.groups ?? []} initialSort="name"
          empty=${empty} rowKey=${(/** @type {Group} */ group) => group.spec.name} />`}
      <//>
    <//>
  <//>`;
}
