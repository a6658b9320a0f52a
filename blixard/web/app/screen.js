import { useEffect, useErrorBoundary, useState } from "preact/hooks";
import { Button, Card, Empty, Loading, Page } from "../components/index.js";
import { html } from "../lib/html.js";
import { href } from "./router.js";

/** @import { Route, ScreenProps } from "./routes.js" */

/** @type {Map<Route, unknown>} */
const loaded = new Map();

/** @param {Route} route */
export async function loadScreen(route) {
  loaded.set(route, (await route.load()).default);
}

function NotFound() {
  const action = html`<${Button} href=${href()}>Go to the overview<//>`;
  return html`
    <${Page} title="Page not found">
      <${Card}>
        <${Empty} icon="search" title="There is no page at this address" action=${action}>
          Check the address, or press <kbd>/</kbd> to search for a VM or a host.
        <//>
      <//>
    <//>
  `;
}

/** @param {{title: string, children: Children}} props */
function Broken({ title, children }) {
  const action = html`<${Button} icon="restart" onClick=${() => location.reload()}>Reload the page<//>`;
  return html`
    <${Page} title="This page is not available">
      <${Card}><${Empty} icon="danger" tone="danger" title=${title} action=${action}>${children}<//><//>
    <//>
  `;
}

/**
 * Loads and draws the screen of a route. An error in the screen leaves the navigation usable.
 * @param {{route: Route | undefined} & ScreenProps} props
 */
export function Screen({ route, params, query }) {
  const [, setAvailable] = useState(false);
  const [loadError, setLoadError] = useState(/** @type {unknown} */ (undefined));
  const [renderError] = useErrorBoundary((error) => console.error(error));
  const component = route && loaded.get(route);
  useEffect(() => {
    if (!route || component) return;
    loadScreen(route).then(
      () => setAvailable(true),
      (error) => {
        console.error(error);
        setLoadError(error);
      },
    );
  }, [route]);

  if (!route) return html`<${NotFound} />`;
  if (renderError) return html`<${Broken} title="The page could not be drawn">${String(renderError)}<//>`;
  if (loadError) {
    return html`<${Broken} title="The page could not be loaded">The node may be unreachable, or may have been upgraded.<//>`;
  }
  return component ? html`<${component} params=${params} query=${query} />` : html`<${Loading} />`;
}
