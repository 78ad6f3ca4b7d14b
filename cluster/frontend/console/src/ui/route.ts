/** The page is what follows the `#` of the address, so that every page has a link. */
import { Store } from "./store";

export interface Route {
  path: string[];
  query: URLSearchParams;
}

function read(): Route {
  const [path = "", query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  return { path: path.split("/").filter(Boolean).map(decodeURIComponent), query: new URLSearchParams(query) };
}

export const route = new Store<Route>(read());
addEventListener("hashchange", () => route.set(read()));

export function link(...path: string[]): string {
  return `#/${path.map(encodeURIComponent).join("/")}`;
}

/** Changes the address without a step that "back" would go. */
export function replace(...path: string[]): void {
  history.replaceState(null, "", link(...path));
  route.set(read());
}

export function go(...path: string[]): void {
  location.hash = link(...path);
}
