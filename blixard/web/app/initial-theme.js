// A classic script, because a module would run after the first paint and the wrong theme would flash.
{
  const chosen = localStorage.getItem("blixard.theme");
  const dark = chosen === "dark" || (chosen !== "light" && matchMedia("(prefers-color-scheme: dark)").matches);
  document.documentElement.dataset.theme = dark ? "dark" : "light";
}
