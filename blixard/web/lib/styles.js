/**
 * Adds a screen's own style sheet. Await the result at the top of the module, so that the screen is never drawn unstyled.
 * @param {URL | string} url
 * @returns {Promise<void>}
 */
export function loadStyles(url) {
  const href = String(url);
  const known = requested.get(href);
  if (known) return known;
  /** @type {Promise<void>} */
  const loaded = new Promise((resolve, reject) => {
    const link = Object.assign(document.createElement("link"), { rel: "stylesheet", href });
    link.onload = () => resolve();
    link.onerror = () => reject(new Error(`The style sheet ${href} could not be loaded.`));
    document.head.append(link);
  });
  requested.set(href, loaded);
  return loaded;
}

/** @type {Map<string, Promise<void>>} */
const requested = new Map();
