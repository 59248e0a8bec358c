// The location within the console. It is the URL's fragment, so the server has only one page.

import { signal } from "@preact/signals";
import { closeDialogs } from "./dialog";

function parse() {
  const [path = "", query] = location.hash.replace(/^#\/?/, "").split("?");
  try {
    return { path: path.split("/").map(decodeURIComponent), query: new URLSearchParams(query) };
  } catch {
    // A malformed escape names no page.
    return { path: [path], query: new URLSearchParams() };
  }
}

export const route = signal(parse());

addEventListener("hashchange", () => {
  closeDialogs();
  route.value = parse();
});

/** The link to a page. Empty query values are left out. */
export function href(path: string[], query: Record<string, string | number> = {}): string {
  const values = Object.entries(query).filter(([, value]) => value !== "");
  const search = String(new URLSearchParams(values.map(([name, value]) => [name, String(value)])));
  return `#/${path.map(encodeURIComponent).join("/")}${search && `?${search}`}`;
}

export function navigate(link: string) {
  location.hash = link;
}
