import { Menu, Time } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useObservable } from "../../lib/observable.js";
import { useIdentity } from "../../store/session.js";
import { chooseTheme, themeChoice, useTheme } from "../../store/theme.js";
import { signOut } from "../sign-in.js";

const THEMES = /** @type {const} */ ([
  { id: "system", label: "Same as the system", icon: "screen" },
  { id: "light", label: "Light", icon: "sun" },
  { id: "dark", label: "Dark", icon: "moon" },
]);

export function ThemeMenu() {
  const choice = useObservable(themeChoice);
  const items = THEMES.map(({ id, label, icon }) => ({
    label,
    icon,
    checked: id === choice,
    onSelect: () => chooseTheme(id),
  }));
  return html`<${Menu} label="Theme" iconOnly icon=${useTheme() === "dark" ? "moon" : "sun"} items=${items} />`;
}

export function UserMenu() {
  const { name, role, tenants, expires_at_ms } = useIdentity();
  const header = html`
    <strong>${name}</strong>
    <div class="muted small">
      <div>Role: ${role}</div>
      ${tenants.length > 0 && html`<div>Tenants: ${tenants.join(", ")}</div>`}
      ${expires_at_ms > 0 && html`<div>Session ends <${Time} ms=${expires_at_ms} /></div>`}
    </div>
  `;
  const items = [{ label: "Sign out", icon: "sign-out", onSelect: signOut }];
  return html`
    <${Menu} label=${`Account: ${name}`} kind="quiet" icon="user" header=${header} items=${items}>
      <span class="wide-only">${name}</span>
    <//>
  `;
}
