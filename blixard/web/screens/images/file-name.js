// Suggests an image's name and version from the name of its file. Pure.

const EXTENSIONS = /(?:\.(?:qcow2?|img|raw|iso|vmdk|vhdx?|vdi|ova|tar|gz|xz|bz2|zst|zip))+$/i;
/** The version begins with the first word that begins with a digit. The 64 of x86_64 is not such a word. */
const VERSIONED = /^(.+?)(?<!x86)[-_ ]v?(\d.*)$/i;
const MAX_LENGTH = 63;

/** @param {string} text */
function identifier(text) {
  return text
    .replace(/[^\w.]+/g, "-")
    .slice(0, MAX_LENGTH)
    .replace(/^[-_.]+|[-_.]+$/g, "");
}

/** @param {string} fileName */
export function suggestReference(fileName) {
  const stem = fileName.replace(EXTENSIONS, "");
  const [, name = stem, version = "1"] = VERSIONED.exec(stem) ?? [];
  return { name: identifier(name.toLowerCase()), version: stem && identifier(version) };
}
