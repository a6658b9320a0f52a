// The choice of the tenant that owns a new resource.
import { SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useIdentity } from "../../store/session.js";

/**
 * Shows nothing to a user with a single tenant, because the API then uses that tenant.
 * @param {{value: string, onChange: (value: string) => void, hint?: string, placeholder?: string}} props
 */
export function TenantField({ value, onChange, hint, placeholder = "default" }) {
  const tenants = useIdentity()?.tenants ?? [];
  if (tenants.length === 1) return null;
  const field = { label: "Tenant", name: "tenant", value, onChange };
  return tenants.length
    ? html`<${SelectField} ...${field} required options=${[{ value: "", label: "Choose a tenant" }, ...tenants]} />`
    : html`<${TextField} ...${field} placeholder=${placeholder} hint=${hint} />`;
}
