// The usage and the limits of each tenant.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { quotaBase } from "../../api/revisions.js";
import {
  Badge,
  Button,
  Card,
  ChangeDialog,
  Diff,
  Empty,
  Loaded,
  Menu,
  Meter,
  NumberField,
  openDialog,
  Table,
  TextField,
} from "../../components/index.js";
import { mib, number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { GET_TENANT, TenantDialog } from "./tenant-dialog.js";
import { describeVmLimits, VmLimitFields } from "./vm-limits.js";

/** @typedef {Schema<"TenantQuota">} Quota */

const DEFAULT_QUOTA = "*";
const SET = "QuotaService/SetTenantQuota";
const NO_LIMITS = { vms: 0, vcpus: 0, memory_mib: 0, disk_mib: 0, images: 0 };
/** @type {{key: keyof Schema<"Amounts">, label: string, isSize?: boolean}[]} */
const RESOURCES = [
  { key: "vms", label: "VMs" },
  { key: "vcpus", label: "vCPUs" },
  { key: "images", label: "Images" },
  { key: "memory_mib", label: "Memory", isSize: true },
  { key: "disk_mib", label: "Disk", isSize: true },
];
const NO_EXTRA_LIMITS = { image_mib: 0, saved_memory_mib: 0, devices: 0 };
/** @type {{key: keyof Schema<"ExtraAmounts">, label: string, isSize?: boolean}[]} */
const EXTRA_RESOURCES = [
  { key: "devices", label: "Host devices" },
  { key: "image_mib", label: "Image files", isSize: true },
  { key: "saved_memory_mib", label: "Saved RAM", isSize: true },
];

/** @param {string} tenant */
function tenantName(tenant) {
  return tenant === DEFAULT_QUOTA ? "tenants without a quota" : tenant;
}

/**
 * @param {(typeof RESOURCES)[number]} resource
 * @returns {Column<Quota>}
 */
function usageColumn({ key, label, isSize }) {
  const format = isSize ? mib : number;
  /** @param {Quota} quota */
  const cell = (quota) => {
    const [used, limit] = [quota.used[key], quota.limits[key]];
    if (quota.tenant === DEFAULT_QUOTA)
      return limit ? `At most ${format(limit)}` : html`<span class="muted">No limit</span>`;
    if (!limit) return format(used);
    return html`<${Meter} label=${`${label} of ${quota.tenant}`} value=${used} max=${limit} text=${`${format(used)} of ${format(limit)}`} />`;
  };
  return { id: key, label, wide: key !== "vms" && key !== "memory_mib", sort: (quota) => quota.used[key], cell };
}

/**
 * Lists the limits that few quotas have, and that therefore get no column of their own.
 * @param {Quota} quota
 */
function otherLimits(quota) {
  const limits = { ...quota.backup_limits, ...quota.extra_limits };
  const usage = quota.tenant === DEFAULT_QUOTA ? undefined : { ...quota.backup_used, ...quota.extra_used };
  /** @type {{key: keyof typeof limits, label: string, isSize?: boolean}[]} */
  const resources = [
    { key: "backups", label: "Backups per store" },
    { key: "backup_mib", label: "Backup size per store", isSize: true },
    ...EXTRA_RESOURCES,
  ];
  return resources.map(({ key, label, isSize }) => {
    const [used, limit, format] = [usage?.[key], limits[key], isSize ? mib : number];
    return limit
      ? html`<div>${label}: ${used === undefined ? "at most" : `${format(used)} of`} ${format(limit)}</div>`
      : null;
  });
}

/** @type {Column<Quota>[]} */
const COLUMNS = [
  {
    id: "tenant",
    label: "Tenant",
    sort: (quota) => quota.tenant,
    cell: (quota) => html`<span class="row">
      <strong>${quota.tenant}</strong>${quota.tenant === DEFAULT_QUOTA && html`<${Badge}>Default quota<//>`}
    </span>`,
  },
  ...RESOURCES.map(usageColumn),
  { id: "other", label: "Other limits", wide: true, cell: otherLimits },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (quota) =>
      html`<${Menu} iconOnly label=${`Actions for ${tenantName(quota.tenant)}`} items=${[
        { label: "Set limits", icon: "edit", needs: SET, onSelect: () => openDialog(SetDialog, { quota }) },
        quota.tenant !== DEFAULT_QUOTA && {
          label: "Show resources",
          icon: "search",
          needs: GET_TENANT,
          onSelect: () => openDialog(TenantDialog, { tenant: quota.tenant }),
        },
        quota.own && {
          label: "Remove quota",
          icon: "delete",
          needs: "QuotaService/RemoveTenantQuota",
          danger: true,
          onSelect: () => openDialog(RemoveDialog, { quota }),
        },
      ]} />`,
  },
];

export function Quotas() {
  const result = useCall("QuotaService/ListTenantQuotas", {}, { every: 30_000, refresh: useChanges("quotas") });
  const quotas = result.data?.quotas ?? [];
  const add = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(SetDialog, { quotas })}>Set quota<//>`;
  const empty = html`<${Empty} icon="key" title="No tenants">A tenant exists as soon as it has a quota or owns a resource.<//>`;
  return html`<${Card} flush title="Tenant quotas" subtitle="Stopped VMs count too. An amount without a bar has no limit." actions=${add}>
    <${Loaded} result=${result}>
      ${() => html`<${Table} label="Tenant quotas" columns=${COLUMNS} rows=${quotas} empty=${empty} />`}
    <//>
  <//>`;
}

/** @param {Schema<"Amounts"> & Schema<"ExtraAmounts">} limits */
function describeLimits(limits) {
  const resources = [...RESOURCES, ...EXTRA_RESOURCES.filter(({ key }) => limits[key])];
  return resources
    .map(({ key, label, isSize }) => {
      const limit = limits[key] ? (isSize ? mib : number)(limits[key]) : "no limit";
      return `${label}: ${limit}\n`;
    })
    .join("");
}

/** @param {{quota?: Quota, quotas?: Quota[], onClose: () => void}} props Without `quota`, the user names the tenant. */
function SetDialog({ quota, quotas = [], onClose }) {
  const [tenant, setTenant] = useState(quota?.tenant ?? "");
  const [changes, setChanges] = useState({});
  const [vmChanges, setVmChanges] = useState({});
  // A new quota starts from the default quota, if that applies to the tenant.
  const withoutQuota = quotas.filter((other) => !other.own);
  const known = quota ?? withoutQuota.find((other) => other.tenant === tenant);
  const isTaken = quotas.some((other) => other.own && other.tenant === tenant);
  const before = { ...NO_LIMITS, ...NO_EXTRA_LIMITS, ...known?.limits, ...known?.extra_limits };
  const after = { ...before, ...changes };
  /** @param {{key: keyof typeof after}[]} resources */
  const limitsOf = (resources) => Object.fromEntries(resources.map(({ key }) => [key, after[key]]));
  const hasExtraChanges = EXTRA_RESOURCES.some(({ key }) => key in changes);
  const perVm = { ...known?.vm_limits, ...vmChanges };
  const request = {
    tenant,
    limits: limitsOf(RESOURCES),
    ...(hasExtraChanges && { extra_limits: limitsOf(EXTRA_RESOURCES) }),
    ...(Object.keys(vmChanges).length > 0 && { vm_limits: perVm }),
    create_only: !quota,
  };

  /** @param {(typeof RESOURCES | typeof EXTRA_RESOURCES)[number]} resource */
  const field = ({ key, label, isSize }) => {
    const scale = isSize ? 1024 : 1;
    /** @param {number | null} value */
    const change = (value) => setChanges((current) => ({ ...current, [key]: Math.ceil((value || 0) * scale) }));
    return html`<${NumberField} label=${label} name=${`${key in NO_EXTRA_LIMITS ? "extra_limits" : "limits"}.${key}`} unit=${isSize && "GiB"} min=${0} step=${isSize ? "any" : 1}
      placeholder="No limit" value=${after[key] / scale || null} onChange=${change} />`;
  };
  return html`<${ChangeDialog} kind="quota.set" title=${quota ? `Set the quota of ${tenantName(tenant)}` : "Set a quota"}
    confirm="Save" method=${SET} request=${tenant && !isTaken ? request : null}
    base=${quota && quotaBase(quota)}
    summary=${!isTaken && html`<${Diff} before=${describeLimits(before) + describeVmLimits({ ...known?.vm_limits })} after=${describeLimits(after) + describeVmLimits(perVm)} />`}
    success=${`Set the quota of ${tenantName(tenant)}`} onClose=${onClose}>
    ${
      !quota &&
      html`<${TextField} label="Tenant" name="tenant" required value=${tenant} onChange=${setTenant} suggestions=${withoutQuota.map((other) => other.tenant)}
        error=${isTaken && `The quota of ${tenant} already exists. To change it, use the menu in its row.`}
        hint="* sets the quota of all tenants that have none of their own. To change an existing quota, use the menu in its row." />`
    }
    <div class="form-row">${RESOURCES.filter((resource) => !resource.isSize).map(field)}</div>
    <div class="form-row">${RESOURCES.filter((resource) => resource.isSize).map(field)}</div>
    <div class="form-row">${EXTRA_RESOURCES.map(field)}</div>
    <${VmLimitFields} limits=${perVm} onChange=${(/** @type {object} */ changed) => setVmChanges((current) => ({ ...current, ...changed }))} />
    <p class="small muted">A tenant that exceeds a new limit keeps its resources, but cannot add more.</p>
  <//>`;
}

/** @param {{quota: Quota, onClose: () => void}} props */
function RemoveDialog({ quota, onClose }) {
  const summary =
    quota.tenant === DEFAULT_QUOTA
      ? "Tenants without a quota of their own will have no limits."
      : `The default quota, if there is one, will apply to ${quota.tenant}. The tenant keeps its resources.`;
  return html`<${ChangeDialog} kind="quota.remove" title=${`Remove the quota of ${tenantName(quota.tenant)}`} confirm="Remove"
    danger method="QuotaService/RemoveTenantQuota" request=${{ tenant: quota.tenant }} summary=${summary}
    success="Removed the quota" onClose=${onClose} />`;
}
