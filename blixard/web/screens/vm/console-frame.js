import { href } from "../../app/router.js";
import { Button, Card, Empty } from "../../components/index.js";
import { html } from "../../lib/html.js";

/**
 * Embeds console.html. The terminal writes style elements, which the Content-Security-Policy allows only there.
 * @param {import("./vm.js").TabProps & {view: "serial" | "screen"}} props
 */
export function ConsoleFrame({ vm, row: { name }, allows, view }) {
  if (view === "screen" && vm.spec.graphics !== "vnc") {
    const edit =
      allows("VmService/UpdateVm") && html`<${Button} icon="edit" href=${href("edit-vm", name)}>Edit the VM<//>`;
    return html`
      <${Card}>
        <${Empty} icon="screen" title="${name} has no display" action=${edit}>
          Set the display to VNC and restart the VM, or use the serial console.
        <//>
      <//>
    `;
  }
  const address = `console.html?${new URLSearchParams({ vm: name, view })}`;
  const title = `${view === "serial" ? "Serial console" : "Screen"} of ${name}`;
  return html`<iframe key=${address} class="card console-frame" src=${address} title=${title} allow="fullscreen" />`;
}
