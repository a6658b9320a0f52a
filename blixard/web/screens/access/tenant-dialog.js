// Everything that a tenant owns.
import { useCall } from "../../api/hooks.js";
import { Dialog, Empty, Loaded, Notice, Table } from "../../components/index.js";
import { html } from "../../lib/html.js";

export const GET_TENANT = "QuotaService/GetTenant";

/** @type {Column<Schema<"TenantResource">>[]} */
const COLUMNS = [
  { id: "kind", label: "Kind", cell: (resource) => resource.kind.replaceAll("_", " ") },
  { id: "name", label: "Name", cell: (resource) => resource.name },
  { id: "detail", label: "Detail", cell: (resource) => resource.detail },
];

/** @param {{tenant: string, onClose: () => void}} props */
export function TenantDialog({ tenant, onClose }) {
  const result = useCall(GET_TENANT, { tenant });
  const empty = html`<${Empty} icon="key" title="Nothing was found" />`;
  return html`<${Dialog} title=${`Resources of ${tenant}`} size="wide" onClose=${onClose}>
    ${result.data?.warnings.map((warning) => html`<${Notice}>${warning}<//>`)}
    <${Loaded} result=${result}>
      ${() => html`<${Table} label="Resources" columns=${COLUMNS} rows=${result.data?.resources ?? []} empty=${empty} />`}
    <//>
  <//>`;
}
