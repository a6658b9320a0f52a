// Image references, which have the form NAME:VERSION.
import { href } from "../../app/router.js";
import { html } from "../../lib/html.js";

/** @param {{name: string, version: string}} image */
export function referenceOf(image) {
  return `${image.name}:${image.version}`;
}

/** @param {string} reference */
export function splitReference(reference) {
  const [name = "", version = ""] = reference.split(":");
  return { name, version };
}

/** @param {{reference: string}} props */
export function ImageLink({ reference }) {
  const { name, version } = splitReference(reference);
  return html`<a href=${href("images", name, version)}>${reference}</a>`;
}
