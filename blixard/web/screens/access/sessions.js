// The browser sessions of the web UI, and the sign-in links that nobody has used yet.
import { useCall } from "../../api/hooks.js";
import { Badge, Button, Card, ChangeDialog, Empty, Loaded, openDialog, Table, Time } from "../../components/index.js";
import { words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { useIdentity } from "../../store/session.js";

/** @typedef {Schema<"BrowserSession"> & {isOwn: boolean}} SessionRow */

/** @type {Record<string, string>} */
const ORIGINS = {
  oidc: "Single sign-on",
  link: "Link from a node",
  token: "Link from a token",
  certificate: "Link from a certificate",
};

/** @type {Column<SessionRow>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "User",
    sort: (session) => session.name,
    cell: (session) => html`<span class="row">
      <strong>${session.name}</strong>
      ${session.isOwn && html`<${Badge} tone="info">This session<//>`}
      ${session.unused_link && html`<${Badge}>Unused link<//>`}
    </span>`,
  },
  { id: "role", label: "Role", sort: (session) => session.role, cell: (session) => words(session.role) },
  {
    id: "tenants",
    label: "Tenants",
    wide: true,
    cell: (session) => session.tenants.join(", ") || html`<span class="muted">All</span>`,
  },
  { id: "origin", label: "Signed in with", wide: true, cell: (session) => ORIGINS[session.kind] ?? session.kind },
  {
    id: "created",
    label: "Started",
    wide: true,
    sort: (session) => session.created_at_ms,
    cell: (session) => html`<${Time} ms=${session.created_at_ms} />`,
  },
  { id: "expires", label: "Expires", wide: true, cell: (session) => html`<${Time} ms=${session.expires_at_ms} />` },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (
      session,
    ) => html`<${Button} small needs="TokenService/RevokeToken" aria-label=${`End the session of ${session.name}`}
      onClick=${() => openDialog(EndDialog, { session })}>End<//>`,
  },
];

export function Sessions() {
  const result = useCall("SessionService/ListSessions", {}, { every: 30_000, refresh: useChanges("tokens") });
  const ownId = useIdentity().token_id;
  const rows = (result.data?.sessions ?? []).map((session) => ({ ...session, isOwn: session.id === ownId }));
  const empty = html`<${Empty} icon="user" title="No sessions">
    A session begins when a user opens a link from <code>blixard ui</code>, or uses single sign-on.
  <//>`;
  return html`<${Card} flush title="Browser sessions">
    <${Loaded} result=${result}>
      ${() => html`<${Table} label="Browser sessions" columns=${COLUMNS} rows=${rows} initialSort="-created" empty=${empty} />`}
    <//>
  <//>`;
}

/** @param {{session: SessionRow, onClose: () => void}} props */
function EndDialog({ session, onClose }) {
  const summary = `${session.isOwn ? "You" : session.name} will be signed out at once, and the session's open consoles will close.`;
  return html`<${ChangeDialog} kind="session.end" title=${`End the session of ${session.name}`} confirm="End session" danger
    method="TokenService/RevokeToken" request=${{ id: session.id }} context=${{ is_session: true }} summary=${summary}
    success=${`Ended the session of ${session.name}`} onClose=${onClose} />`;
}
