// Starts console.html?vm=NAME&view=serial|screen, which a VM's page embeds or opens in a window of its own.

import { render } from "preact";
import { rejectedToken, token } from "../api/token.js";
import { href } from "../app/router.js";
import { Button } from "../components/buttons.js";
import { Empty } from "../components/feedback.js";
import { html } from "../lib/html.js";
import { useObservable } from "../lib/observable.js";
import "../store/theme.js";

const query = new URLSearchParams(location.search);
const name = query.get("vm") ?? "";
const isScreen = query.get("view") === "screen";
document.title = `${name} · ${isScreen ? "Screen" : "Console"} · Blixard`;

// Each view has a large library, which the other view does not need.
const { default: View } = await (isScreen ? import("./screen.js") : import("./serial.js"));

function Console() {
  const rejected = useObservable(rejectedToken);
  if (token.value && rejected !== token.value) return html`<${View} name=${name} />`;
  const signIn = html`<${Button} kind="primary" href="./${href("vms", name, isScreen ? "screen" : "console")}" target="_top">Sign in<//>`;
  return html`
    <main class="standalone">
      <h1 class="visually-hidden">${name}</h1>
      <${Empty} icon="lock" title="You are not signed in" action=${signIn}>The session has ended, or this window never had one.<//>
    </main>
  `;
}

const root = /** @type {HTMLElement} */ (document.getElementById("app"));
root.replaceChildren();
render(html`<${Console} />`, root);
