// The choice of the tenant that owns a new resource.
import { useCall } from "../../api/hooks.js";
import { SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { can, useIdentity } from "../../store/session.js";

/** Returns the tenants that own a resource or have a quota. Naming another tenant creates that tenant. */
export function useKnownTenants() {
  const method = "QuotaService/ListTenantQuotas";
  const quotas = useCall(method, can(method) ? {} : null).data?.quotas ?? [];
  return quotas.map(({ tenant }) => tenant).filter((tenant) => tenant !== "*");
}

/**
 * Shows nothing to a user with a single tenant, because the API then uses that tenant.
 * @param {{value: string, onChange: (value: string) => void, name?: string, hint?: string, placeholder?: string}} props
 */
export function TenantField({ value, onChange, name = "tenant", hint, placeholder = "default" }) {
  const tenants = useIdentity()?.tenants ?? [];
  const known = useKnownTenants();
  if (tenants.length === 1) return null;
  const field = { label: "Tenant", name, value, onChange };
  return tenants.length
    ? html`<${SelectField} ...${field} required options=${[{ value: "", label: "Choose a tenant" }, ...tenants]} />`
    : html`<${TextField} ...${field} suggestions=${known} placeholder=${placeholder} hint=${hint} />`;
}
