// The dialog that exports the cluster, a tenant or some VMs as an Ansible playbook.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { Button, CopyBlock, Dialog, Loaded, Notice, openDialog, SelectField } from "../../components/index.js";
import { count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { saveFile } from "../../lib/save-file.js";
import { useIdentity } from "../../store/session.js";

const METHOD = "ClusterService/ExportPlaybook";
/** A browser takes seconds to lay out a longer text. */
const PREVIEW_LENGTH_MAX = 200_000;
/** The playbook's first comment lists all warnings. */
const WARNINGS_MAX = 5;

/** @typedef {{vms: {name: string}[], tenants: string[]}} Scopes */

/** @param {ReplyOf<"ClusterService/ExportPlaybook">} reply */
function preview({ playbook, warnings }) {
  return html`
    ${warnings.slice(0, WARNINGS_MAX).map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
    ${
      playbook.length > PREVIEW_LENGTH_MAX
        ? html`<${Notice}>The playbook is too long to show here. Download it instead.<//>`
        : html`<${CopyBlock} label="Playbook" text=${playbook} />`
    }
  `;
}

/** @param {Scopes & {onClose: () => void}} props */
function ExportDialog({ vms, tenants, onClose }) {
  const [scope, setScope] = useState(vms.length ? "vms" : "all");
  const options = [
    ...(vms.length ? [{ value: "vms", label: vms.length === 1 ? `VM ${vms[0].name}` : count(vms.length, "VM") }] : []),
    { value: "all", label: useIdentity().tenants.length ? "All your resources" : "The whole cluster" },
    ...tenants.map((name) => ({ value: `tenant:${name}`, label: `Tenant ${name}` })),
  ];
  const tenant = scope.split(":")[1] ?? "";
  const result = useCall(METHOD, scope === "vms" ? { vms: vms.map(({ name }) => name) } : { tenant });
  const playbook = result.data?.playbook;
  const download = () => playbook && saveFile(`${tenant || (scope === "vms" ? "vms" : "site")}.yml`, [playbook]);
  const footer = html`
    <${Button} onClick=${onClose}>Close<//>
    <${Button} kind="primary" icon="download" disabled=${!playbook} onClick=${download}>Download<//>
  `;
  return html`
    <${Dialog} size="wide" title="Export as an Ansible playbook" footer=${footer} onClose=${onClose}>
      <${SelectField} label="Resources" name="scope" options=${options} value=${scope} onChange=${setScope}
        hint="The playbook has settings, but no disk contents or user-data." />
      <${Loaded} result=${result}>${preview}<//>
    <//>
  `;
}

/** @param {Scopes} props `vms` are the VMs that the user has selected or filtered, if any */
export function ExportButton(props) {
  return html`<${Button} icon="download" needs=${METHOD} onClick=${() => openDialog(ExportDialog, props)}>Export playbook<//>`;
}
