// API tokens: the list, creation and revocation.

import { useEffect, useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Badge,
  Button,
  Card,
  ChangeDialog,
  Checkbox,
  CopyBlock,
  Dialog,
  Empty,
  Loaded,
  Notice,
  openDialog,
  SelectField,
  Table,
  TextField,
  Time,
} from "../../components/index.js";
import { words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useLeaveGuard } from "../../lib/leave-guard.js";
import { useChanges } from "../../store/cluster.js";
import { useIdentity } from "../../store/session.js";
import { mintToken } from "./mint.js";
import { useKnownTenants } from "./tenant-field.js";

/** @typedef {Schema<"Token"> & {isOwn: boolean}} TokenRow */

const DAY_SECONDS = 86_400;
const ROLES = ["viewer", "operator", "auditor", "admin", "metrics"];
const LIFETIMES = [
  ...[1, 7, 30, 90, 365].map((days) => ({
    value: `${days * DAY_SECONDS}`,
    label: days > 1 ? `${days} days` : "1 day",
  })),
  { value: "0", label: "Never" },
];

/** @param {Schema<"Token">} token */
function tokenState(token) {
  if (token.revoked) return "revoked";
  return token.expires_at_ms && token.expires_at_ms <= Date.now() ? "expired" : "valid";
}

/** @type {Column<TokenRow>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Name",
    sort: (token) => token.name,
    cell: (token) => html`<span class="row">
      <strong>${token.name}</strong>
      ${token.isOwn && html`<${Badge} tone="info">This session<//>`}
      ${tokenState(token) !== "valid" && html`<${Badge}>${words(tokenState(token))}<//>`}
    </span>`,
  },
  { id: "role", label: "Role", sort: (token) => token.role, cell: (token) => words(token.role) },
  {
    id: "tenants",
    label: "Tenants",
    wide: true,
    cell: (token) =>
      token.tenants.length
        ? `${token.tenants.join(", ")}${token.delegated ? " (delegated)" : ""}`
        : html`<span class="muted">All</span>`,
  },
  {
    id: "created",
    label: "Created",
    wide: true,
    sort: (token) => token.created_at_ms,
    cell: (token) => html`<${Time} ms=${token.created_at_ms} />`,
  },
  {
    id: "expires",
    label: "Expires",
    wide: true,
    sort: (token) => token.expires_at_ms || Number.MAX_SAFE_INTEGER,
    cell: (token) =>
      token.expires_at_ms ? html`<${Time} ms=${token.expires_at_ms} />` : html`<span class="muted">Never</span>`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (token) =>
      tokenState(token) === "valid" &&
      html`<${Button} small needs="TokenService/RevokeToken" onClick=${() => openDialog(RevokeDialog, { token })} aria-label=${`Revoke ${token.name}`}>
        Revoke
      <//>`,
  },
];

export function Tokens() {
  const result = useCall("TokenService/ListTokens", {}, { refresh: useChanges("tokens") });
  const ownId = useIdentity()?.token_id;
  const [showsAll, setShowsAll] = useState(false);
  const rows = (result.data?.tokens ?? [])
    .filter((token) => showsAll || tokenState(token) === "valid")
    .map((token) => ({ ...token, isOwn: token.id === ownId }));
  const actions = html`
    <${Checkbox} label="Show revoked and expired" name="all" value=${showsAll} onChange=${setShowsAll} />
    <${Button} kind="primary" icon="plus" needs="TokenService/CreateToken" onClick=${() => openDialog(CreateDialog, {})}>
      Create token
    <//>`;
  const empty = html`<${Empty} icon="key" title="No tokens" />`;
  return html`<${Card} flush title="API tokens" subtitle="Client certificates are listed too." actions=${actions}>
    <${Loaded} result=${result}>
      ${() => html`<${Table} label="API tokens" columns=${COLUMNS} rows=${rows} initialSort="name" empty=${empty} />`}
    <//>
  <//>`;
}

/** @param {{onClose: () => void}} props */
function CreateDialog({ onClose }) {
  const ownTenants = useIdentity()?.tenants ?? [];
  const [minted, setMinted] = useState(/** @type {Awaited<ReturnType<typeof mintToken>> | null} */ (null));
  const [name, setName] = useState("");
  const [role, setRole] = useState("viewer");
  const [lifetime, setLifetime] = useState(`${90 * DAY_SECONDS}`);
  const [tenantList, setTenantList] = useState(ownTenants.join(", "));
  useEffect(() => void mintToken().then(setMinted), []);

  const tenants = tenantList.split(/[\s,]+/).filter(Boolean);
  const request =
    minted && name
      ? { id: minted.id, secret_sha256: minted.secret_sha256, name, role, ttl_seconds: Number(lifetime), tenants }
      : null;
  // A suggestion replaces the whole text, so it repeats the names before the last comma.
  const completed = tenantList.slice(0, tenantList.lastIndexOf(",") + 1);
  const remaining = useKnownTenants().filter((tenant) => !tenants.includes(tenant));
  const suggestions = remaining.map((tenant) => `${completed} ${tenant}`.trim());
  return html`<${ChangeDialog} kind="token.create" title="Create an API token" confirm="Create"
    method="TokenService/CreateToken" request=${request} dryRun
    showResult=${() => openDialog(SecretDialog, { name, text: minted?.text ?? "" })} onClose=${onClose}>
    <${TextField} label="Name" name="name" required value=${name} onChange=${setName}
      hint="Policies and the audit log identify the token by this name." />
    <div class="form-row">
      <${SelectField} label="Role" name="role" value=${role} onChange=${setRole}
        options=${ROLES.map((value) => ({ value, label: words(value) }))} />
      <${SelectField} label="Expires after" name="ttl_seconds" options=${LIFETIMES} value=${lifetime} onChange=${setLifetime} />
    </div>
    <${TextField} label="Tenants" name="tenants" placeholder="All tenants" value=${tenantList} onChange=${setTenantList} suggestions=${suggestions}
      hint="Restricts the token to these tenants. Separate the names with commas." />
  <//>`;
}

/** @param {{name: string, text: string, onClose: () => void}} props */
function SecretDialog({ name, text, onClose }) {
  const guard = useLeaveGuard({ loss: "The token cannot be shown again. Close it?" });
  return html`<${Dialog} title=${`Created the token ${name}`} guard=${guard} onClose=${onClose}
    footer=${html`<${Button} kind="primary" onClick=${onClose}>Done<//>`}>
    <${Notice} tone="warn" title="Copy the token now">The cluster stores only its hash, and cannot show the token again.<//>
    <${CopyBlock} label="Token" text=${text} />
  <//>`;
}

/** @param {{token: Schema<"Token">, onClose: () => void}} props */
export function RevokeDialog({ token, onClose }) {
  const own = token.id === useIdentity()?.token_id ? " You are signed in with this token, and will be signed out." : "";
  return html`<${ChangeDialog} kind="token.revoke" title=${`Revoke ${token.name}`} confirm="Revoke" danger
    method="TokenService/RevokeToken" request=${{ id: token.id }} context=${{ token_name: token.name }}
    summary=${`The token will stop working at once, and its open consoles and streams will end.${own}`}
    success=${`Revoked ${token.name}`} onClose=${onClose} />`;
}
